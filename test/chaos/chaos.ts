/**
 * The interface of a part of `npm run test:chaos`: a stress test for real processes that is too long or too rough
 * for the test suite. It checks conditions during and after the stress. The verdict depends on counts, not
 * on the speed of the machine; only `verdicts`, `siege` and `overlay` judge times.
 */
export interface Fire {
  readonly name: string
  /** One line: the fault and its target. */
  readonly summary: string
  /** Names of the part's own flags. Each takes a value. */
  readonly flags: readonly string[]
  /** Exits on an invalid flag value. Called before `missing`, so the error is the same on every machine. */
  checkFlags?(options: Pick<FireOptions, 'quick' | 'flags'>): void
  /** Names a missing program, right or flag; undefined if the part can run here. */
  missing?(flags: FireOptions['flags']): string | undefined
  run(options: FireOptions): Promise<FireReport>
}

export interface FireOptions {
  /** True for a short run of at most a minute. */
  readonly quick: boolean
  /** The part's own flags. */
  readonly flags: Readonly<Record<string, string>>
  /** Prints progress. */
  readonly say: (line: string) => void
}

export interface FireReport {
  /** One line: a summary of the stress. */
  readonly verdict: string
  /** Failed checks. The part passes if there are none. */
  readonly violations: readonly string[]
  readonly counts: Readonly<Record<string, number | string>>
  /** Features that this machine lacks, by name. */
  readonly missing?: readonly string[]
}
