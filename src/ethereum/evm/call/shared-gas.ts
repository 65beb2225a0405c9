/** The gas cap that the calls of `eth_callMany` and `trace_callMany` share in a dialect with `sharedGasCap`. */

/** Gives each call at most the gas that the earlier ones have left. The request fails if that is too little. */
export class SharedGas {
  /** reth's error message for a call that lacks gas because of the earlier ones. */
  readonly message: string
  #remaining: bigint
  #isCapped = false

  constructor(cap: bigint) {
    this.message = `the request's calls exceed the RPC gas cap of ${cap}`
    this.#remaining = cap
  }

  /** Whether the last admitted call has got less gas than it would have by itself. */
  get isCapped(): boolean {
    return this.#isCapped
  }

  /** Returns the gas limit of the next call, which would have `gas` by itself. */
  admit(gas: bigint): bigint {
    this.#isCapped = gas > this.#remaining
    return this.#isCapped ? this.#remaining : gas
  }

  charge(gasUsed: bigint): void {
    this.#remaining -= gasUsed
  }
}
