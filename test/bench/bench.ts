/**
 * The benchmark interface. A benchmark measures its subject and its baselines alternately in one run, and
 * returns a row of results for each. `npm run bench -- NAME` runs test/bench/NAME.bench.ts.
 */
export interface BenchRow {
  /** The measured method or operation, such as `eth_getBalance` or `apply M1`. */
  readonly what: string
  /** The measured server: `replica`, `gateway`, `geth`, `anvil`, `node:http`, or the name of a baseline. */
  readonly server: string
  readonly connections?: number
  /** CPU time per request or operation in microseconds, as the median over the rounds. */
  readonly us?: number
  /** Further measurements. Each name ends with its unit. */
  readonly [figure: string]: string | number | undefined
}

export interface BenchOptions {
  /** True for a short run: at most 40 s, a quarter of an hour for `workload`, or a few minutes for `chains`, `cold`, `history`, `proxies`, `portable`, `reth` and `elastic`. */
  readonly quick: boolean
  /** Values of the benchmark's own flags. */
  readonly flags: Readonly<Record<string, string>>
  /** Prints a line of progress. */
  readonly log: (line: string) => void
}

export interface Bench {
  readonly name: string
  /** One line that describes the subject and its baselines. */
  readonly summary: string
  /** Names of the benchmark's own flags. Each takes a value. */
  readonly flags: readonly string[]
  run(options: BenchOptions): Promise<{
    readonly rows: readonly BenchRow[]
    /** Additional fields for the line of `--json` that has the rows. */
    readonly more?: Readonly<Record<string, string | number>>
    /** The main figures, which `--json` prints on a last line of their own. */
    readonly headline?: Readonly<Record<string, number | undefined>>
    /** The thresholds that the results exceed, if the benchmark has any. They make it fail. */
    readonly violations?: readonly string[]
  }>
}
