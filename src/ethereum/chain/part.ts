/**
 * The parts of a chain that a replica can hold (docs/concepts/architecture.md#the-life-of-a-request). `state` is accounts, storage and code. `index` is
 * transactions, receipts and logs. Each part includes the headers.
 */
export const PARTS = ['state', 'index', 'all'] as const
export type Part = (typeof PARTS)[number]

/** The part that an RPC method reads. */
export type NeededPart = Part | 'headers'

/** Returns whether a replica that holds the part `held` can serve a request that reads `needed`. */
export function covers(held: NeededPart, needed: NeededPart): boolean {
  return held === 'all' || needed === 'headers' || held === needed
}

/** Returns the smallest part that covers both `a` and `b`. */
export function unionOf(a: NeededPart, b: NeededPart): NeededPart {
  if (covers(a, b)) return a
  if (covers(b, a)) return b
  return 'all'
}
