/**
 * Forecasts what a cluster would do with captured traffic, from what it did while `drover compare --file`
 * replayed that traffic: the share of the calls that no longer need the node, why the other calls still do,
 * and the cores that gateways and replicas need at a given rate, beside those of the node.
 */
import { type Call, isSubmission } from '#ethereum/rpc/compare/calls.ts'
import type { Verdict } from '#ethereum/rpc/compare/judge.ts'
import type { CallSource } from '#ethereum/rpc/compare/sources.ts'
import { FORWARD_REASONS } from '#ethereum/rpc/methods/forward-reasons.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { Cores } from './member-cost.ts'
import type { NodeCost } from './node-cost.ts'
import { UNKNOWN_SOURCE } from './outcome.ts'
import { type ReasonCount, Reasons } from './reasons.ts'

export interface Forecast {
  /** The share of all calls that needs no node or upstream, from 0 to 1. */
  readonly share: number
  /** The calls that still need a node or an upstream, counted by reason. */
  readonly staying: readonly ReasonCount[]
  readonly cores: Cores
  readonly node: NodeCost
}

/** Counts the calls that Drover serves without the node, and groups the other calls by why they need it. */
export class Offload {
  readonly #staying = new Reasons()
  #calls = 0
  #leaving = 0
  /** The node's response time for all calls, and for those that the gateway has sent to a node too. */
  #nodeMs = 0
  #forwardedMs = 0

  record(call: Call, verdict: Verdict, from: CallSource | undefined, nodeMs = 0): void {
    this.#nodeMs += nodeMs
    if (from?.source === 'node') this.#forwardedMs += nodeMs

    const reason = whyItStays(call, verdict, from)
    this.#calls++
    if (reason === undefined) this.#leaving++
    else this.#staying.add(reason, call.method)
  }

  /** Returns the share of the node's response time that went to calls which the gateway has sent to a node too. */
  forwardedShare(): number {
    return this.#nodeMs && this.#forwardedMs / this.#nodeMs
  }

  summary(): Omit<Forecast, 'cores' | 'node'> {
    return { share: this.#leaving / Math.max(1, this.#calls), staying: this.#staying.list() }
  }
}

/**
 * Returns why a call still needs a node or an upstream, or undefined if Drover serves it alone.
 *
 * @param from who served the call behind the gateway, if the gateway has reported it
 */
function whyItStays({ method }: Call, verdict: Verdict, from: CallSource | undefined): string | undefined {
  if (verdict.kind === 'refused') return 'the gateway refuses it'

  // Use the reason that the gateway reported. The gateway also reports one if it served an earlier response
  // of the node from its cache. Such a call counts as needing the node, because a replay repeats calls faster
  // than real callers do, and so hits the cache more often.
  if (from !== undefined) return from.reason && FORWARD_REASONS[from.reason]

  // Classify a call without a reported source, such as one that was not replayed, by its method.
  if (isSubmission(method)) return FORWARD_REASONS.transaction
  if (methodOf(method)?.where === 'filter' || /^eth_(un)?subscribe$/.test(method)) return undefined
  return verdict.kind === 'skipped' ? verdict.reason : UNKNOWN_SOURCE
}
