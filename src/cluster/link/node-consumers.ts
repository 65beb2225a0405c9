/**
 * The contracts, functions and API keys whose calls needed a node most often. They reveal what callers do, so a gateway
 * sends them only on its internal port and its admin port. They are not part of its status, which is public by default,
 * and which a gateway of release 0.3.0 would relay unread.
 */

/** A contract, function or API key whose calls needed a node for one reason. */
export interface NodeConsumer {
  /** `contract`, `function` or `key`. */
  readonly kind: string
  /** An address, an address and a selector, or the name of a key. */
  readonly name: string
  readonly reason: string
  /** A lower bound for the last minute. */
  readonly calls: number
}

export const CONSUMER_KINDS = ['contract', 'function', 'key'] as const

/** A process reports more of each kind than are shown, because one that leads in the sum may not lead everywhere. */
const REPORTED_MAX = 16

/** Adds up the calls of equal consumers, and returns the largest `max` of each kind, most calls first. */
export function mergeConsumers(all: readonly NodeConsumer[], max = REPORTED_MAX): NodeConsumer[] {
  const groups = Map.groupBy(all, ({ kind, name, reason }) => `${kind} ${name} ${reason}`)
  const ranked = [...groups.values()]
    .map((same) => same.reduce((total, { calls }) => ({ ...total, calls: total.calls + calls })))
    .sort((a, b) => b.calls - a.calls)

  return CONSUMER_KINDS.flatMap((kind) => ranked.filter((consumer) => consumer.kind === kind).slice(0, max))
}
