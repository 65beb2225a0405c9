/**
 * Calls to the node from a trace on a compute thread. That thread cannot wait, so a call that has no response
 * yet aborts the trace with a `ForwardRequired`, whose `StateNeed` lists the missing calls. Another thread
 * makes them, and the trace runs again with all responses so far, which it finds in its context as
 * `supplied`.
 */
import { type ClientCall, type Subject, callKey } from '#replica/rpc/state-fetch/state-need.ts'
import { ForwardRequired, notSynced, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { withEndpointLimits } from '#ethereum/rpc/node-load/endpoint-limits.ts'

/**
 * The most calls that one run collects. It is one more than a trace may send to nodes, which suffices to show
 * that the run exceeds that limit.
 */
const CALLS_MAX = replicaRpcLimits.stateFetchesMax.value + 1

/**
 * The node's responses so far for one *subject* of a trace, such as one of its blocks, and the calls that are
 * still needed.
 */
export class ClientCalls {
  readonly #of: Subject
  readonly #settings: RpcContext['settings']
  readonly #responses: ReadonlyMap<string, unknown>
  readonly #wanted = new Map<string, ClientCall>()

  constructor({ supplied, settings }: Pick<RpcContext, 'supplied' | 'settings'>, of: Subject) {
    this.#settings = settings
    this.#of = of
    this.#responses = supplied?.kind === 'responses' && supplied.of === of ? supplied.responses : new Map()
  }

  /** True once a round trip has been made. */
  get hasResponses(): boolean {
    return this.#responses.size > 0
  }

  /**
   * Returns the result of each call, which is undefined if the call failed for any reason.
   *
   * @throws ForwardRequired if a call has not been made yet
   */
  results(...calls: readonly ClientCall[]): readonly unknown[] {
    return this.speculate(() => calls.map((call) => this.peek(call)?.result))
  }

  /** Returns the outcome of a call, or undefined if it has not been made yet. Use it within `speculate`. */
  peek([method, params]: ClientCall): { readonly result: unknown } | undefined {
    const call: ClientCall = [method, withEndpointLimits({ method, params }, this.#settings) as unknown[]]
    const key = callKey(call)

    if (this.#responses.has(key)) return { result: this.#responses.get(key) }
    if (this.#wanted.size < CALLS_MAX) this.#wanted.set(key, call)
    return undefined
  }

  /**
   * Runs a function that guesses the results that `peek` lacks, so that one round trip can fetch them all.
   *
   * @throws ForwardRequired if it guessed, in place of its result or error
   */
  speculate<T>(run: () => T): T {
    try {
      return run()
    } finally {
      this.#requireWanted()
    }
  }

  /** Aborts the run with a `StateNeed` if `peek` has met calls that have not been made yet. */
  #requireWanted(): void {
    if (this.#wanted.size === 0) return

    const calls = [...this.#wanted.values()]
    throw new ForwardRequired(notSynced().fallback, {
      of: this.#of,
      kind: 'responses',
      calls,
      traceFormat: this.#settings.traceFormat,
    })
  }
}
