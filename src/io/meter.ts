/**
 * Metrics, declared beside the code that moves them and rendered in Prometheus' text format. Names: drover_<role>_<noun>_<unit>[_total].
 * A counter is 0 from its declaration on, for each known label: Prometheus sees no increase in a series that begins at 1. A gauge begins
 * when it is first set, because 0 is a value like any other.
 */
export interface Meter {
  counter(name: string, help: string): Counter
  counter<const S extends LabelSets>(name: string, help: string, labels: S): LabelledCounter<S>
  gauge(name: string, help: string): Gauge
  gauge<const S extends LabelSets>(name: string, help: string, labels: S): LabelledGauge<S>
  /** Buckets in the name's unit (seconds or bytes), ascending. */
  histogram(name: string, help: string, buckets: readonly number[]): Histogram
}

/** Labels come from closed sets: a value per method of a table, never per user input. */
export type Labels = Readonly<Record<string, string>>

/** Each label of a metric with all its values. */
export type LabelSets = Readonly<Record<string, readonly string[]>>
export type LabelsOf<S extends LabelSets> = { readonly [K in keyof S]: S[K][number] }

export interface Counter {
  add(n: number): void
}
export interface LabelledCounter<S extends LabelSets> {
  add(n: number, labels: LabelsOf<S>): void
}
export interface Gauge {
  set(value: number): void
}
export interface LabelledGauge<S extends LabelSets> {
  set(value: number, labels: LabelsOf<S>): void
}
export interface Histogram {
  observe(value: number, labels?: Labels): void
}
