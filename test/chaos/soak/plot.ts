/** Plots the samples of a soak test as SVG: panels with one time axis, on which the thirds and the operations are marked. */
import { type Percentiles, type Resource, rolesIn, type Sample, totalOf } from './samples.ts'

interface Panel {
  readonly title: string
  readonly isLogarithmic?: boolean
  readonly lines: readonly (readonly [
    name: string,
    valueOf: (sample: Sample, i: number) => number | undefined,
  ])[]
}

const COLOURS = ['#0072b2', '#d55e00', '#009e73', '#cc79a7', '#e69f00', '#56b4e9', '#000', '#888', '#7a4fa3']
const WIDTH = 1_000
const LEFT = 60
const RIGHT = 840
/** The names of the operations are above the first panel. */
const TOP = 90
const PANEL_HEIGHT = 140
const GAP = 55
const MIB = 2 ** 20

export function plotSamples(samples: readonly Sample[]): string {
  const panels = panelsOf(samples)
  const bottom = TOP + panels.length * (PANEL_HEIGHT + GAP) - GAP
  const minutes = Math.max(1, samples.at(-1)?.seconds ?? 0) / 60
  const x = (seconds: number): number => Math.round(LEFT + ((RIGHT - LEFT) * seconds) / 60 / minutes)
  const second = samples.filter(({ third }) => third === 2).map(({ seconds }) => x(seconds))
  const events = samples.flatMap(({ seconds, events }) => events.map((name) => ({ name, at: x(seconds) })))
  const height = bottom + 45
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" font-family="sans-serif" font-size="12">`,
    `<rect width="${WIDTH}" height="${height}" fill="white"/>`,
    ...second
      .slice(0, 1)
      .map((from) => `<path d="M${from} ${TOP}H${second.at(-1)}V${bottom}H${from}" fill="#f3f3f3"/>`),
    ...events.map(({ name, at }, i) => {
      const top = 8 + 14 * (i % 4)
      return `<path d="M${at} ${top}V${bottom}" stroke="#999" stroke-dasharray="3"/><text x="${at + 4}" y="${top + 9}">${name}</text>`
    }),
    ...panels.flatMap((panel, i) => drawPanel(panel, samples, { x, top: TOP + i * (PANEL_HEIGHT + GAP) })),
    ...ticksUpTo(minutes)
      .filter((tick) => tick <= minutes)
      .map((tick) => `<text x="${x(60 * tick)}" y="${bottom + 18}" text-anchor="middle">${tick}</text>`),
    `<text x="${(LEFT + RIGHT) / 2}" y="${bottom + 36}" text-anchor="middle">minutes; the second third is shaded</text>`,
    '</svg>\n',
  ].join('\n')
}

function panelsOf(samples: readonly Sample[]): Panel[] {
  const byRole = (resource: Resource, unit: number): Panel['lines'] =>
    rolesIn(samples).map((role) => [role, (sample) => totalOf(sample, role, resource) / unit])
  const percentiles = (of: (sample: Sample) => Percentiles | undefined): Panel['lines'] =>
    (['p50', 'p99'] as const).map((name) => [name, (sample) => of(sample)?.[name]])
  const owners = Object.keys(samples.at(-1)?.diskBytes ?? {})
  const blockRate = ({ block, seconds }: Sample, i: number): number | undefined => {
    const previous = samples[i - 1]
    return previous && (block - previous.block) / Math.max(1, seconds - previous.seconds)
  }
  return [
    { title: 'Anonymous memory of all processes of a role, in MiB', lines: byRole('memoryBytes', MIB) },
    { title: 'File descriptors of all processes of a role', lines: byRole('descriptors', 1) },
    {
      title: 'Disk, in MiB',
      isLogarithmic: true,
      lines: owners.map((owner) => [owner, ({ diskBytes }) => (diskBytes[owner] ?? 0) / MIB]),
    },
    {
      title: 'Head delay from a node to a subscriber, in ms',
      isLogarithmic: true,
      lines: percentiles(({ headDelayMs }) => headDelayMs),
    },
    { title: 'Read latency, in ms', isLogarithmic: true, lines: percentiles(({ readMs }) => readMs) },
    { title: 'Blocks per second', lines: [['blocks', blockRate]] },
  ]
}

function drawPanel(
  { title, isLogarithmic, lines }: Panel,
  samples: readonly Sample[],
  { x, top }: { readonly x: (seconds: number) => number; readonly top: number },
): string[] {
  const series = lines.map(([, valueOf]) => samples.map(valueOf))
  const highest = series.flat().reduce((most: number, value) => Math.max(most, value ?? 0), 2)
  const ticks = isLogarithmic
    ? Array.from({ length: Math.ceil(Math.log10(highest)) + 1 }, (_, power) => 10 ** power)
    : ticksUpTo(highest)
  const scale = (value: number): number => (isLogarithmic ? Math.log(Math.max(1, value)) : value)
  const y = (value: number): string =>
    (top + PANEL_HEIGHT * (1 - scale(value) / scale(ticks.at(-1) as number))).toFixed(1)
  return [
    `<text x="${LEFT}" y="${top - 10}" font-weight="bold">${title}</text>`,
    ...ticks.map(
      (tick) =>
        `<path d="M${LEFT} ${y(tick)}H${RIGHT}" stroke="#ddd"/><text x="${LEFT - 6}" y="${y(tick)}" dy="4" text-anchor="end">${tick}</text>`,
    ),
    ...lines.map(([name], n) => {
      const colour = COLOURS[n % COLOURS.length]
      const points = samples.flatMap(({ seconds }, i) => {
        const value = series[n]?.[i]
        return value === undefined ? [] : `${x(seconds)},${y(value)}`
      })
      return `<polyline fill="none" stroke="${colour}" points="${points.join(' ')}"/><text x="${RIGHT + 15}" y="${top + 10 + 16 * n}" fill="${colour}">${name}</text>`
    }),
  ]
}

/** Returns at most seven round values, from 0 to at least `highest`. */
function ticksUpTo(highest: number): number[] {
  const power = 10 ** Math.floor(Math.log10(highest / 6))
  const step = power * ([1, 2, 5].find((factor) => 6 * factor * power >= highest) ?? 10)
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, i) => Number((i * step).toPrecision(3)))
}
