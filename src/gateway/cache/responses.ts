/**
 * The cached responses of replicas and of nodes. They share one `--cache-size` and one LRU order, because either kind
 * may be nearly all of them. An entry lasts until the head moves, unless its key names the blocks that it depends on.
 */
import { LRUCache } from 'lru-cache'
import { sizeOf } from '#base/lib/bytes.ts'
import { cacheMarkOf, markCached } from '#base/lib/cached-bytes.ts'
import { sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { ForwardResponse } from '#gateway/forward/master-request.ts'
import type { SharedResponse } from './shared-response.ts'

/** Memory overhead of one entry. */
const ENTRY_BYTES = 256
/**
 * The largest share of the cache that one response may take. By default that is 32 MiB / 2 = 16 MiB, which is
 * also the largest trace that a replica caches (a quarter of 64 MiB).
 */
const ENTRY_SHARE = 1 / 2
const NOT_ASCII = /\P{ASCII}/u

/** A node's response, and the time at which it expires. */
interface NodeResponse {
  readonly response: ForwardResponse
  /** A long result, which is kept here instead of in the response. */
  readonly bytes?: Uint8Array | undefined
  readonly expiresAtMs: number
}

type Entry = SharedResponse | NodeResponse

/** Holds responses by key, in at most `bytesMax` bytes. 0 disables the cache. */
export class Responses {
  readonly bytesMax: number
  /** The size of the largest response that is cached. */
  readonly entryBytesMax: number

  readonly #entries: LRUCache<string, Entry>
  /** The keys of the entries that last until the head moves. */
  readonly #ofHead = new Set<string>()
  #head: HeadContext | undefined

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
    this.entryBytesMax = Math.max(1, Math.floor(ENTRY_SHARE * bytesMax))
    this.#entries = new LRUCache({
      maxSize: Math.max(1, Math.floor(bytesMax)),
      dispose: (_, key) => this.#ofHead.delete(key),
    })
  }

  get head(): HeadContext | undefined {
    return this.#head
  }

  get(key: string): Entry | undefined {
    return this.#entries.get(key)
  }

  /**
   * Caches an entry. With the scope `head`, it is dropped when the head moves. With `block`, it stays until
   * it is evicted.
   */
  set(key: string, entry: Entry, scope: 'head' | 'block'): void {
    const size = ENTRY_BYTES + 2 * key.length + bytesOf(entry)
    if (size > this.entryBytesMax) return void this.#entries.delete(key)

    this.#insert(key, entry, { size, scope })
    for (const bytes of arraysOf(entry))
      if (cacheMarkOf(bytes) === undefined)
        markCached(bytes, (addedBytes) => this.#grow(key, bytes, addedBytes))
  }

  #insert(key: string, entry: Entry, { size, scope }: { size: number; scope: 'head' | 'block' }): void {
    this.#entries.delete(key) // `set` would keep the old size of the same entry
    this.#entries.set(key, entry, { size })
    if (scope === 'head' && this.#entries.has(key)) this.#ofHead.add(key)
  }

  /** Counts the compressed form of `bytes`, if they are still cached. */
  #grow(key: string, bytes: Uint8Array, addedBytes: number): void {
    const { value: entry, size = 0 } = this.#entries.info(key) ?? {}
    if (entry === undefined || !arraysOf(entry).includes(bytes)) return
    this.#insert(key, entry, { size: size + addedBytes, scope: this.#ofHead.has(key) ? 'head' : 'block' })
  }

  /**
   * Sets the current head. If that changes it, drops the entries that were valid only at the previous head.
   */
  moveTo(head: HeadContext): void {
    if (isSameHead(head, this.#head)) return

    this.#head = head
    for (const key of this.#ofHead) this.#entries.delete(key)
  }

  clear(): void {
    this.#entries.clear()
  }
}

/** Returns true if two heads have the same feed position and the same blocks. */
export function isSameHead(a: HeadContext, b: HeadContext | undefined): boolean {
  if (a === b) return true
  if (a.position !== b?.position) return false
  return sameBlock(a.head, b.head) && sameBlock(a.safe, b.safe) && sameBlock(a.finalized, b.finalized)
}

function arraysOf(entry: Entry): Uint8Array[] {
  if (!('rest' in entry)) return entry.bytes === undefined ? [] : [entry.bytes]
  return typeof entry.rest === 'string' ? [] : entry.rest.filter((part) => typeof part !== 'string')
}

/**
 * Estimates the memory of an entry. A string counts two bytes per character, unless it is known to be ASCII.
 */
function bytesOf(entry: Entry): number {
  // Only a replica's response has `rest`, which is its JSON after the id.
  if ('rest' in entry) return typeof entry.rest === 'string' ? 2 * entry.rest.length : sizeOf(entry.rest)
  if (entry.bytes !== undefined) return entry.bytes.length

  const { json } = entry.response
  return (NOT_ASCII.test(json) ? 2 : 1) * json.length
}
