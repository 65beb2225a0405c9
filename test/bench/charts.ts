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

/** Draws a horizontal bar for each ratio, and a line at 1. */
export function drawRatios(
  bars: readonly { readonly name: string; readonly ratio: number }[],
  title: string,
): string {
  const left = 200
  const top = 32
  const step = 24
  const bottom = top + step * bars.length
  const x = axis([1, ...bars.map(({ ratio }) => ratio)], left, AREA.right - 24)
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" viewBox="0 0 ${WIDTH} ${bottom + 12}" font-family="sans-serif" font-size="13">`,
    `<rect width="${WIDTH}" height="${bottom + 12}" fill="#fff"/>`,
    `<text x="${left}" y="${LEGEND.y}">${title}</text>`,
    `<path d="M${x.at(1)} ${top}V${bottom}" stroke="${COLOURS[0]}"/>`,
    ...bars.flatMap(({ name, ratio }, i) => [
      `<text x="${left - 8}" y="${top + step * i + 16}" text-anchor="end">${name}</text>`,
      `<rect x="${left}" y="${top + step * i + 3}" width="${x.at(ratio) - left}" height="${step - 6}" fill="${COLOURS[1]}"/>`,
      `<text x="${x.at(ratio) + 6}" y="${top + step * i + 16}">${ratio.toFixed(2)}</text>`,
    ]),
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
