/**
 * The routing requirements of a body, derived from its method names: which part of the chain a replica must
 * store, and whether the work is light or heavy.
 */
import { type NeededPart, unionOf } from '#ethereum/chain/part.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'

export interface Requirements {
  readonly part: NeededPart
  /** In a `light` body, each call touches at most one block or account. */
  readonly lane: 'light' | 'heavy'
}

/** The requirements of the gateway's internal reads of blocks, receipts and logs. */
export const BLOCK_READS: Requirements = { part: 'index', lane: 'heavy' }

export function requirementsOf(method: string): Requirements {
  return { part: partReadBy(method), lane: methodOf(method)?.costClass === 'light' ? 'light' : 'heavy' }
}

/**
 * Returns the part that a replica must store to check a call against the served chain. A trace reads both parts, but
 * a node can serve it once its block or transaction has been found.
 */
export function partToCheck({
  method,
  params,
}: {
  readonly method: string
  readonly params?: unknown
}): NeededPart {
  const part = partReadBy(method, params)
  return part !== 'all' ? part : hasTrait(method, 'byTransaction') ? 'index' : 'headers'
}

export function mergeRequirements(a: Requirements, b: Requirements): Requirements {
  return a === b ? a : { part: unionOf(a.part, b.part), lane: a.lane === 'heavy' ? a.lane : b.lane }
}
