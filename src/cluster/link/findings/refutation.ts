/** The findings about portable calls (docs/internals/portable-calls.md#sampling), which replicas make and masters report. */
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'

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
  /** The caller whose call has differed. */
  readonly caller: CallerKey
  /** The key of the function, if only one input to it is refuted. */
  readonly ofFunction?: string | undefined
  /**
   * The accounts that the call has reached. They are absent if a caller could repeat the difference with any number
   * of accounts, so that it says nothing about the chain as a whole.
   */
  readonly accounts?: readonly string[] | undefined
}
