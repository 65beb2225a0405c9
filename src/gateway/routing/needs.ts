/** What a body needs of a replica, judged by the names of its methods. */
import { type NeededPart, unionOf } from '#chain/part.ts'
import { partReadBy } from '#rpc/method-parts.ts'
import { methodOf } from '#rpc/method-table.ts'

export interface Needs {
  readonly part: NeededPart
  /** The work of a `light` body is bounded by one block or account for each call. */
  readonly lane: 'light' | 'heavy'
}

/** The needs of the gateway's own reads of blocks, receipts and logs. */
export const BLOCK_READS: Needs = { part: 'index', lane: 'heavy' }

export function needsOf(method: string): Needs {
  return { part: partReadBy(method), lane: methodOf(method)?.lane === 'light' ? 'light' : 'heavy' }
}

export function joinNeeds(a: Needs, b: Needs): Needs {
  return a === b ? a : { part: unionOf(a.part, b.part), lane: a.lane === 'heavy' ? a.lane : b.lane }
}
