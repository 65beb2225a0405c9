/**
 * The interface of a chaos scenario, which `npm run test:chaos` runs: a stress test of real processes that is
 * too long or too disruptive for the test suite. A scenario checks invariants during and after the stress.
 * Its result depends on counts, not on the speed of the machine; only `verdicts`, `dos` and `gossip` check
 * timings.
 */
export interface ChaosScenario {
  readonly name: string
  /** One line that describes the fault and its target. */
  readonly summary: string
  /** Names of the scenario's own flags. Each takes a value. */
  readonly flags: readonly string[]
  /** Exits on an invalid flag value. Called before `missing`, so the error is the same on every machine. */
  checkFlags?(options: Pick<ChaosOptions, 'quick' | 'flags'>): void
  /** Returns the program, privilege or flag that is missing, or undefined if the scenario can run here. */
  missing?(flags: ChaosOptions['flags']): string | undefined
  run(options: ChaosOptions): Promise<ChaosReport>
}

export interface ChaosOptions {
  /** True for a short run. */
  readonly quick: boolean
  /** Values of the scenario's own flags. */
  readonly flags: Readonly<Record<string, string>>
  /** Prints a line of progress. */
  readonly log: (line: string) => void
}

export interface ChaosReport {
  /** A one-line summary of the run. */
  readonly verdict: string
  /** Failed checks. The scenario passes if there are none. */
  readonly violations: readonly string[]
  readonly counts: Readonly<Record<string, number | string>>
  /** The leading fields of the final line of JSON. */
  readonly totals?: Readonly<Record<string, number>>
  /** Features that this machine lacks, by name. */
  readonly missing?: readonly string[]
}
