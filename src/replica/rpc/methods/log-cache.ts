/**
 * Caches the encoded matches of a log filter block by block. Many callers poll a busy contract, each with a short range of
 * its own, so they share blocks but not responses.
 *
 * Invariant: an entry has all matches of its block.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import type { LogFilter } from '#ethereum/rpc/decode/filter.ts'

/**
 * A range that starts more blocks than this below the head reads history instead of polling, and is not
 * cached.
 */
const DEPTH_MAX = blocksLasting(30_000)
/** A filter with more addresses and topics than this is not cached, because other callers are unlikely to repeat it. */
const TERMS_MAX = 8
/** A block is cached only if it has at least this many matching logs. */
export const CACHED_LOGS_MIN = 4

export interface BlockLogs {
  readonly count: number
  /** JSON objects, separated by commas. */
  readonly json: Uint8Array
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
    get: (number) => cache.get<BlockLogs>(keyOf(number), () => undefined),
    set(number, { count, json }) {
      if (count < CACHED_LOGS_MIN) return
      const entry: BlockLogs = { count, json: json.slice() }
      cache.set(keyOf(number), entry)
    },
  }
}

/** The cached matches that belong into one result, each with its offset among the bytes that were written for it. */
export class CachedLogs {
  /** The length of all matches, in bytes. */
  length = 0
  readonly #inserts: { readonly at: number; readonly json: Uint8Array }[] = []

  add(at: number, json: Uint8Array): void {
    this.#inserts.push({ at, json })
    this.length += json.length
  }

  /** Returns the parts of the result: the cached arrays themselves, between slices of `written`. */
  insertInto(written: Uint8Array): Uint8Array[] {
    const parts: Uint8Array[] = []
    let from = 0
    for (const { at, json } of this.#inserts) {
      parts.push(written.subarray(from, at), json)
      from = at
    }
    parts.push(written.subarray(from))
    return parts
  }
}
