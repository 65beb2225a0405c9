/**
 * The interface through which code declares and records Prometheus metrics, next to where they change.
 *
 * Names have the form `drover_<subsystem>_<noun>_<unit>[_total]`. The first clause of the help text becomes the title
 * of the metric's Grafana panel. On a hot path, reuse the labels object: the series is cached by its identity.
 */
export interface Meter {
  /**
   * Declares a counter. It starts at 0 for every label value, so that Prometheus sees its first increase. With
   * several labels, a series appears with its first increase.
   */
  counter(name: string, help: string): Counter
  counter<const S extends LabelSets>(name: string, help: string, labels: S): LabelledCounter<S>
  /** Declares a gauge. It appears when it is first set. If several threads set it, the maximum is reported. */
  gauge(name: string, help: string): Gauge
  gauge<const S extends LabelSets>(name: string, help: string, labels: S): LabelledGauge<S>
  /** Declares a gauge whose values are summed over threads, such as a number of open connections. */
  additiveGauge(name: string, help: string): Gauge
  /** Declares a histogram with ascending bucket bounds. A series appears with its first observation. */
  histogram(name: string, help: string, buckets: readonly number[]): Histogram
  histogram<const S extends LabelSets>(
    name: string,
    help: string,
    buckets: readonly number[],
    labels: S,
  ): LabelledHistogram<S>
}

/** A meter for series that come and go with the configuration, such as those of API keys. */
export interface CollectingMeter {
  /**
   * Declares a counter whose series are read at each scrape.
   *
   * @param labels has an empty list for a label whose values the operator defines
   */
  collectedCounter(name: string, help: string, labels: LabelSets, collect: Collect): void
}

/** Returns the labels and the current value of each series of a collected counter. */
export type Collect = () => readonly (readonly [Labels, number])[]

/** Produces the body of `GET /metrics`. */
export type RenderMetrics = () => string | Promise<string>

export interface ScrapableMeter extends Meter {
  readonly render: RenderMetrics
}

/** Label values must come from fixed sets, such as the known JSON-RPC methods, and never from user input. */
export type Labels = Readonly<Record<string, string>>

/** All possible values of each label of a metric. */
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
  observe(value: number): void
}
export interface LabelledHistogram<S extends LabelSets> {
  observe(value: number, labels: LabelsOf<S>): void
}
