/**
 * The parts of a chain that a replica can hold (docs/routing.md). `state` is accounts, storage and code. `index` is
 * transactions, receipts and logs. Each part includes the headers.
 */
export const PARTS = ['state', 'index', 'all'] as const
export type Part = (typeof PARTS)[number]

/** What a call reads. */
export type NeededPart = Part | 'headers'

export function covers(held: NeededPart, needed: NeededPart): boolean {
  return held === 'all' || needed === 'headers' || held === needed
}

/** The smallest part that covers both. */
export function unionOf(a: NeededPart, b: NeededPart): NeededPart {
  return covers(a, b) ? a : covers(b, a) ? b : 'all'
}
