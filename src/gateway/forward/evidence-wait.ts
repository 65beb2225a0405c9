/**
 * Waits for the *evidence* of portable calls that no node serves instead: traces, which a node gets only once a replica
 * has bounded them, and calls at blocks that the nodes have pruned. A replica has requested the node's confirmations
 * by then, and a busy node may take seconds for them.
 *
 * Only replicas are asked meanwhile, so the wait adds no load to a node. All calls of a body share one deadline.
 */
import type { Clock } from '#base/io/clock.ts'
import { isForLackOfEvidence } from '#ethereum/rpc/methods/forward-reasons.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import type { CallRoute, Served } from './call-route.ts'

/** The first pause, which then doubles. Each exceeds the backoff with which a replica repeats its request. */
const FIRST_PAUSE_MS = 250
const WAIT_MS = 4_000

/** A new route for a call, and the result of its `fromReplicas`. */
export interface Rerouted {
  readonly route: CallRoute
  readonly fromReplica: Served | undefined
}

/** The wait of one body. */
export class EvidenceWait {
  readonly #clock: Clock
  #untilMs: number | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Tries new routes until a replica has the evidence for their call. Returns undefined if none has it in time. */
  async reroute(openRoute: () => CallRoute, { untilMs, caller }: CallLimits): Promise<Rerouted | undefined> {
    const clock = this.#clock
    const endMs = (this.#untilMs ??= Math.min(untilMs, clock.nowMs() + WAIT_MS))

    for (let pauseMs = FIRST_PAUSE_MS; clock.nowMs() + pauseMs < endMs; pauseMs *= 2) {
      await clock.sleep(pauseMs)
      if (caller.signal.aborted) return undefined

      const route = openRoute()
      const fromReplica = await route.fromReplicas()
      if (fromReplica !== undefined || !isForLackOfEvidence(route.lack?.reason)) return { route, fromReplica }
    }
    return undefined
  }
}
