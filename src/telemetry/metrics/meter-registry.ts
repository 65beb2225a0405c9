/**
 * The one implementation of Meter: counts in memory and renders Prometheus' text exposition format 0.0.4. A series is found by the
 * identity of its labels where the caller keeps them, so that counting a request builds no text.
 */
import { assert } from '#lib/assert.ts'
import type { Labels, LabelSets, Meter } from '#io/meter.ts'

export interface MeterRegistry extends Meter {
  render(): string
}

export type MetricType = 'counter' | 'gauge' | 'histogram'

/** One number of one series. */
export interface Cell {
  value: number
}

/** Where the numbers of a registry live: in its own memory, or where other threads see them too (shared-meters.ts). */
export interface MeterCells {
  declare(name: string, help: string, type: MetricType): void
  /** @param key name and labels, as they are rendered */
  cell(name: string, key: string): Cell
}

/** Label combinations of one metric; over it a new one is a bug (labels come from closed sets). */
const SERIES_MAX = 1_000

const OWN_CELLS: MeterCells = { declare: () => {}, cell: () => ({ value: 0 }) }

interface Series {
  readonly name: string
  readonly cells: Map<string, Cell>
}

export function createMeterRegistry(source: MeterCells = OWN_CELLS): MeterRegistry {
  const metrics = new Map<string, { help: string; type: MetricType; series: Series }>()

  const declare = (name: string, help: string, type: MetricType): Series => {
    const known = metrics.get(name)
    if (known !== undefined) {
      assert(known.type === type, `the metric ${name} is declared with one type`)
      return known.series
    }
    const series: Series = { name, cells: new Map() }
    metrics.set(name, { help, type, series })
    source.declare(name, help, type)
    return series
  }
  const cell = ({ name, cells }: Series, key: string): Cell => {
    let found = cells.get(key)
    if (found === undefined) {
      assert(cells.size < SERIES_MAX, 'labels come from closed sets')
      found = source.cell(name, key)
      cells.set(key, found)
    }
    return found
  }
  /** @param known labels of the series that are there from now on */
  const declareSeries = (name: string, help: string, type: MetricType, known: readonly Labels[]) => {
    const series = declare(name, help, type)
    for (const labels of known) cell(series, name + text(labels))
    return byLabels((labels) => cell(series, name + text(labels)))
  }

  return {
    counter(name: string, help: string, labels: LabelSets = {}) {
      const find = declareSeries(name, help, 'counter', everyChoice(labels))
      return { add: (n: number, chosen?: Labels) => void (find(chosen).value += n) }
    },
    gauge(name: string, help: string) {
      const find = declareSeries(name, help, 'gauge', [])
      return { set: (value: number, chosen?: Labels) => void (find(chosen).value = value) }
    },
    histogram(name, help, buckets) {
      const series = declare(name, help, 'histogram')
      const bounds = Float64Array.of(...buckets, Infinity)
      const find = byLabels((labels) => ({
        below: [...buckets.map(String), '+Inf'].map((le) =>
          cell(series, `${name}_bucket${text({ ...labels, le })}`),
        ),
        sum: cell(series, `${name}_sum${text(labels)}`),
        count: cell(series, `${name}_count${text(labels)}`),
      }))
      return {
        observe(value, labels) {
          const { below, sum, count } = find(labels)
          // Buckets are cumulative: increment every bucket whose bound is at least the value.
          for (let i = bounds.length - 1; i >= 0 && value <= (bounds[i] as number); i--)
            (below[i] as Cell).value++
          sum.value += value
          count.value++
        },
      }
    },
    render() {
      let out = ''
      for (const [name, { help, type, series }] of metrics) {
        out += `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n`
        for (const [key, { value }] of series.cells) out += `${key} ${value}\n`
      }
      return out
    },
  }
}

/** Each combination of the labels' values; one without labels where there are none. */
function everyChoice(sets: LabelSets): readonly Labels[] {
  let choices: readonly Labels[] = [{}]
  for (const [label, values] of Object.entries(sets))
    choices = choices.flatMap((choice) => values.map((value) => ({ ...choice, [label]: value })))
  return choices
}

/** Memoises `make` for each labels object, and for the case without labels. */
function byLabels<T>(make: (labels: Labels) => T): (labels: Labels | undefined) => T {
  const known = new WeakMap<Labels, T>()
  let bare: T | undefined
  // Often the same as before.
  let last: { readonly labels: Labels; readonly made: T } | undefined
  return (labels) => {
    if (labels === undefined) return (bare ??= make({}))
    if (last?.labels === labels) return last.made
    let made = known.get(labels)
    if (made === undefined) {
      made = make(labels)
      known.set(labels, made)
    }
    last = { labels, made }
    return made
  }
}

function text(labels: Labels): string {
  const pairs = Object.entries(labels).map(
    ([k, v]) => `${k}="${v.replaceAll('\\', '\\\\').replaceAll('"', '\\"')}"`,
  )
  return pairs.length === 0 ? '' : `{${pairs.join(',')}}`
}
