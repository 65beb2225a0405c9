/** Holds writes to the trie in memory, so that a root can be computed before anything is stored. */
import type { TrieReader, TrieRows } from '#ethereum/chain/trie/rows.ts'
import { equalBytes, shortLivedCopy } from '#base/lib/bytes.ts'
import type { WriteTx } from '#base/io/storage/key-value.ts'

export interface RowWrite {
  readonly key: Uint8Array
  /** The row's new value, or undefined if the row is removed. */
  readonly row: Uint8Array | undefined
}

interface BufferedWrite extends RowWrite {
  /** The previous write whose key has the same hash. */
  readonly previous: BufferedWrite | undefined
}

/** Records writes in their order, which is nearly that of the keys, and serves them to later reads. */
export class RowBuffer implements TrieRows {
  readonly changed?: NonNullable<TrieRows['changed']>
  readonly pageCache: TrieReader['pageCache']

  readonly #base: TrieReader
  /** The newest write for each hash of a key (`hashOf`). */
  readonly #byHash = new Map<number, BufferedWrite>()
  #writes: RowWrite[] = []

  constructor(base: TrieReader, changed?: TrieRows['changed']) {
    this.#base = base
    this.pageCache = base.pageCache
    if (changed !== undefined) this.changed = changed
  }

  get(key: Uint8Array): Uint8Array | undefined {
    for (let write = this.#byHash.get(hashOf(key)); write !== undefined; write = write.previous)
      if (equalBytes(write.key, key)) return write.row
    return this.#base.get(key)
  }

  put(key: Uint8Array, row: Uint8Array): void {
    this.#record(key, shortLivedCopy(row))
  }

  remove(key: Uint8Array): void {
    this.#record(key, undefined)
  }

  /** Returns the writes since the last call. Reads still see them. */
  take(): readonly RowWrite[] {
    const writes = this.#writes
    this.#writes = []
    return writes
  }

  #record(key: Uint8Array, row: Uint8Array | undefined): void {
    const hash = hashOf(key)
    const write = { key, row, previous: this.#byHash.get(hash) }
    this.#byHash.set(hash, write)
    this.#writes.push(write)
  }
}

/** Applies buffered writes to the table `trie`. */
export function writeRows(tx: WriteTx, writes: readonly RowWrite[]): void {
  for (const { key, row } of writes)
    if (row === undefined) tx.remove('trie', key)
    else tx.put('trie', key, row)
}

/**
 * Hashes a key with FNV-1a, and cuts the result to a V8 small integer, which is a far cheaper map key than a
 * string.
 */
function hashOf(key: Uint8Array): number {
  let hash = 0x811c9dc5 | 0
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ (key[i] as number), 0x01000193)
  return hash >> 2
}
