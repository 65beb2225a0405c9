/**
 * The contracts, functions and API keys whose calls needed a node most often. This data reveals what callers
 * do, so a gateway sends it only on its internal port and its admin port. It is not part of the gateway's
 * status, because that is public by default, and a gateway of release 0.3.0 would relay it without filtering.
 */

/** A contract, function or API key whose calls needed a node for one reason. */
export interface NodeConsumer {
  /** `contract`, `function` or `key`. */
  readonly kind: string
  /** An address, an address and a selector, or the name of a key. */
  readonly name: string
  readonly reason: string
  /** A lower bound for the number of such calls in the last minute. */
  readonly calls: number
}

export const CONSUMER_KINDS = ['contract', 'function', 'key'] as const

/**
 * How many consumers of each kind a process reports. It is more than are shown, because a consumer that ranks
 * first in the cluster's sum may rank lower in each process.
 */
const REPORTED_MAX = 16

/** Adds up the calls of equal consumers, and returns the largest `max` of each kind, most calls first. */
export function mergeConsumers(all: readonly NodeConsumer[], max = REPORTED_MAX): NodeConsumer[] {
  const groups = Map.groupBy(all, ({ kind, name, reason }) => `${kind} ${name} ${reason}`)
  const ranked = [...groups.values()]
    .map((same) => same.reduce((total, { calls }) => ({ ...total, calls: total.calls + calls })))
    .sort((a, b) => b.calls - a.calls)

  return CONSUMER_KINDS.flatMap((kind) => ranked.filter((consumer) => consumer.kind === kind).slice(0, max))
}
