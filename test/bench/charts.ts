/** Draws measurements as SVG charts with linear axes, and finds where two lines cross. */
interface Line {
  readonly name: string
  readonly ys: readonly number[]
}

const WIDTH = 640
const HEIGHT = 360
const AREA = { left: 56, right: 616, top: 40, bottom: 308 }
/** Distinguishable with any colour vision (Okabe and Ito). */
const COLOURS = ['#d55e00', '#0072b2', '#009e73']
const LEGEND = { left: 170, step: 140, y: 22 }
const STEPS_MAX = 6

/** Draws up to three lines, each with a value for every one of `xs`. */
export function drawLines(
  xs: readonly number[],
  lines: readonly Line[],
  titles: { readonly x: string; readonly y: string },
): string {
  const { left, right, top, bottom } = AREA
  const x = axis(xs, left, right)
  const y = axis(
    lines.flatMap(({ ys }) => ys),
    bottom,
    top,
  )
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" viewBox="0 0 ${WIDTH} ${HEIGHT}" font-family="sans-serif" font-size="13">`,
    `<rect width="${WIDTH}" height="${HEIGHT}" fill="#fff"/>`,
    `<text x="16" y="${LEGEND.y}">${titles.y}</text>`,
    `<text x="${(left + right) / 2}" y="${bottom + 40}" text-anchor="middle">${titles.x}</text>`,
    ...x.ticks.map(
      (tick) => `<text x="${x.at(tick)}" y="${bottom + 18}" text-anchor="middle">${tick}</text>`,
    ),
    ...y.ticks.flatMap((tick) => [
      `<path d="M${left} ${y.at(tick)}H${right}" stroke="#ddd"/>`,
      `<text x="${left - 8}" y="${y.at(tick) + 4}" text-anchor="end">${tick}</text>`,
    ]),
    ...lines.flatMap(({ name, ys }, i) => {
      const points = ys.map((value, at) => [x.at(xs[at] as number), y.at(value)])
      return [
        `<polyline points="${points.join(' ')}" fill="none" stroke="${COLOURS[i]}" stroke-width="2"/>`,
        ...points.map(([cx, cy]) => `<circle cx="${cx}" cy="${cy}" r="3" fill="${COLOURS[i]}"/>`),
        `<text x="${LEGEND.left + i * LEGEND.step}" y="${LEGEND.y}" fill="${COLOURS[i]}">● ${name}</text>`,
      ]
    }),
    '</svg>\n',
  ].join('\n')
}

/** Draws a group of horizontal bars for each of `groups`, with a bar for each of up to three series. */
export function drawBars(groups: readonly string[], series: readonly Line[], title: string): string {
  const left = 216
  const top = 36
  const barHeight = 14
  const groupHeight = barHeight * (series.length + 1)
  const height = top + groupHeight * groups.length
  const x = axis(
    series.flatMap(({ ys }) => ys),
    left,
    AREA.right - 24,
  )

  const labels = groups.map((name, group) => {
    const middle = top + groupHeight * group + (barHeight * series.length) / 2
    return `<text x="${left - 8}" y="${middle + 4}" text-anchor="end">${name}</text>`
  })
  const legend = series.map(
    ({ name }, i) =>
      `<text x="${left + i * LEGEND.step}" y="${LEGEND.y}" fill="${COLOURS[i]}">■ ${name}</text>`,
  )
  const bars = series.flatMap(({ ys }, i) =>
    ys.flatMap((value, group) => {
      const y = top + groupHeight * group + barHeight * i
      return [
        `<rect x="${left}" y="${y}" width="${x.at(value) - left}" height="${barHeight - 2}" fill="${COLOURS[i]}"/>`,
        `<text x="${x.at(value) + 6}" y="${y + 10}" font-size="11">${value.toFixed(2)}</text>`,
      ]
    }),
  )

  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" viewBox="0 0 ${WIDTH} ${height}" font-family="sans-serif" font-size="13">`,
    `<rect width="${WIDTH}" height="${height}" fill="#fff"/>`,
    `<text x="${left - 8}" y="${LEGEND.y}" text-anchor="end" font-weight="bold">${title}</text>`,
    ...legend,
    ...labels,
    ...bars,
    '</svg>\n',
  ].join('\n')
}

/** Creates an axis from zero to a round number, between two coordinates. */
function axis(values: readonly number[], from: number, to: number) {
  const highest = Math.max(...values) || 1
  const unit = 10 ** Math.floor(Math.log10(highest / STEPS_MAX))
  const step = unit * ([1, 2, 5].find((factor) => factor * unit * STEPS_MAX >= highest) ?? 10)
  const steps = Math.ceil(highest / step)
  return {
    ticks: Array.from({ length: steps + 1 }, (_, i) => Number((i * step).toPrecision(3))),
    at: (value: number): number => Math.round(from + ((to - from) * value) / (steps * step)),
  }
}

/** Interpolates the x from which a line stays at or below a baseline, or returns undefined if it ends above it. */
export function breakEven(
  xs: readonly number[],
  ys: readonly number[],
  baseline: readonly number[],
): number | undefined {
  const points = xs.map((x, i) => ({ x, excess: (ys[i] as number) - (baseline[i] as number) }))
  const last = points.findLastIndex(({ excess }) => excess > 0)
  const above = points[last]
  const below = points[last + 1]
  if (above === undefined || below === undefined) return below?.x
  return Math.round(above.x + ((below.x - above.x) * above.excess) / (above.excess - below.excess))
}
