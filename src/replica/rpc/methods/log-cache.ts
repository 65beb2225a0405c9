/**
 * Caches the encoded matches of a log filter block by block. Many callers poll a busy contract, each with a short range of
 * its own, so they share blocks but not responses.
 *
 * Invariant: an entry has all matches of its block.
 */
import { toHex } from '#base/lib/bytes.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import type { LogFilter } from '#ethereum/rpc/decode/filter.ts'

/**
 * A range that starts more blocks than this below the head reads history instead of polling, and is not
 * cached.
 */
const DEPTH_MAX = 32
/** A filter with more addresses and topics than this is not cached, because other callers are unlikely to repeat it. */
const TERMS_MAX = 8
/** A block is cached only if it has at least this many matching logs. */
export const CACHED_LOGS_MIN = 4

export interface BlockLogs {
  readonly count: number
  /** JSON objects, separated by commas. */
  readonly bytes: Uint8Array
}

export interface LogCache {
  get(number: number): BlockLogs | undefined
  /** Caches a copy of a block's matches, unless they are fewer than `CACHED_LOGS_MIN`. */
  set(number: number, logs: BlockLogs): void
}

/**
 * Returns the cache for a query that starts at block `from`, or undefined if other callers are unlikely to
 * repeat the query.
 */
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
