/**
 * Caches the encoded matches of a log filter block by block. Many callers poll a busy contract, each with a short range of
 * its own, so they share blocks but not responses.
 *
 * Invariant: an entry has all matches of its block.
 */
import { toHex } from '#base/lib/bytes.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import type { LogFilter } from '#ethereum/rpc/decode/filter.ts'

/** A range that starts further below the head is a backfill, and a filter with more terms belongs to one caller. */
const DEPTH_MAX = 32
const TERMS_MAX = 8
/** Fewer matches are not worth an entry. */
export const CACHED_LOGS_MIN = 4

export interface BlockLogs {
  readonly count: number
  /** JSON objects, separated by commas. */
  readonly bytes: Uint8Array
}

export interface LogCache {
  get(number: number): BlockLogs | undefined
  /** Copies the bytes. */
  set(number: number, logs: BlockLogs): void
}

/** Returns the cache of a query that starts at block `from`, or undefined if others are unlikely to repeat its work. */
export function logCacheFor(
  { addresses, topics }: LogFilter,
  from: number,
  { cache, head, storeView }: Pick<RpcContext, 'cache' | 'head' | 'storeView'>,
): LogCache | undefined {
  const positions = [addresses, ...topics]
  if (head.head.number - from > DEPTH_MAX || positions.flat().length > TERMS_MAX) return undefined
  const terms = positions.map((position) => position.map((term) => toHex(term)).join()).join(';')
  const keyOf = (number: number): string => `logs ${storeView.hashAt(number)} ${terms}`
  return {
    get: (number) => cache.get<BlockLogs & { heldBytes: number }>(keyOf(number), () => undefined),
    set(number, { count, bytes }) {
      if (count < CACHED_LOGS_MIN) return
      const entry = { count, bytes: bytes.slice(), heldBytes: bytes.length }
      cache.set(keyOf(number), entry)
    },
  }
}
