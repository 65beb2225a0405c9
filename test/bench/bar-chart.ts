/** Draws latencies as a text bar chart on a logarithmic scale. */
export interface Bar {
  readonly name: string
  readonly p50: number
  readonly p99: number
}

const WIDTH = 60

/** Draws one bar per row: solid up to p50, and shaded up to p99. */
export function drawBars(all: readonly Bar[], unit: string): string {
  const scale = Math.max(2, ...all.map(({ p99 }) => p99))
  const cells = (value: number): number =>
    Math.round((Math.log(Math.max(1, value)) / Math.log(scale)) * WIDTH)
  const names = Math.max(0, ...all.map(({ name }) => name.length))
  const lines = all.map(({ name, p50, p99 }) => {
    const drawn = `${'█'.repeat(cells(p50))}${'░'.repeat(cells(p99) - cells(p50))}`.padEnd(WIDTH)
    return `${name.padEnd(names)}  ${drawn} ${p50.toFixed(1)} / ${p99.toFixed(1)}`
  })
  return [...lines, `${''.padEnd(names)}  1 to ${scale.toFixed(0)} ${unit}, logarithmic`].join('\n')
}
