/** The findings about portable calls (docs/internals/portable-calls.md#sampling), which replicas make and masters report. */

/** A call or an estimate as JSON, which a replica can run again at a later block. */
export interface Rerun {
  readonly call: object
  readonly overrides?: object | undefined
  readonly isEstimate: boolean
}

/** The evidence of a finding, whose key is the one that it refutes. */
export interface Refutation {
  /** The call for its rechecks, unless that is too large. */
  readonly rerun: Rerun | undefined
  /** The key of the function, if only one input to it is refuted. */
  readonly ofFunction?: string | undefined
}
