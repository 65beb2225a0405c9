/**
 * Computes a block's state root without writing to the store. The rows that change are kept in memory, so that
 * the transaction which later applies the block writes them without reading or hashing anything again.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { Delta } from '#chain/delta/delta.ts'
import type { TrieReader, TrieRows } from '#chain/trie/rows.ts'
import { updateStateTrie } from '#chain/trie/state-trie.ts'
import { equalBytes, shortLivedCopy } from '#lib/bytes.ts'
import type { WriteTx } from '#io/storage/key-value.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { ChangeSetWriter } from './change-sets.ts'

/** The state trie after a block, as changes to the stored trie of its parent. */
export interface StagedTrie {
  readonly parent: BlockHash
  readonly root: Uint8Array
  /** Writes the changed rows and the change set of block `number`. It may be repeated after a rollback. */
  write(tx: WriteTx, number: number): void
}

/** Applies a delta to the trie of a snapshot's head in memory. Returns undefined if the store has no trie. */
export function stageTrie(snapshot: Snapshot, delta: Delta): StagedTrie | undefined {
  const base = snapshot.trieRows()
  if (base === undefined) return undefined
  const rows = new BufferedRows(base)
  const root = updateStateTrie(rows, delta)
  return { parent: snapshot.heads.head.hash, root, write: (tx, number) => rows.write(tx, number) }
}

interface BufferedRow {
  readonly key: Uint8Array
  /** Undefined if the row is removed. */
  readonly row: Uint8Array | undefined
  /** The previous write whose key has the same hash. */
  readonly previous: BufferedRow | undefined
}

/** Records writes in their order, which is nearly that of the keys, and serves them to later reads. */
class BufferedRows implements TrieRows {
  readonly #base: TrieReader
  readonly #writes: BufferedRow[] = []
  readonly #byHash = new Map<number, BufferedRow>()
  readonly #changeSet = new ChangeSetWriter()

  constructor(base: TrieReader) {
    this.#base = base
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

  changed(...change: Parameters<ChangeSetWriter['changed']>): void {
    this.#changeSet.changed(...change)
  }

  write(tx: WriteTx, number: number): void {
    for (const { key, row } of this.#writes)
      if (row === undefined) tx.remove('trie', key)
      else tx.put('trie', key, row)
    this.#changeSet.write(tx, number)
  }

  #record(key: Uint8Array, row: Uint8Array | undefined): void {
    const hash = hashOf(key)
    const write = { key, row, previous: this.#byHash.get(hash) }
    this.#byHash.set(hash, write)
    this.#writes.push(write)
  }
}

/** FNV-1a, cut to a V8 small integer, which is a far cheaper map key than a string. */
function hashOf(key: Uint8Array): number {
  let hash = 0x811c9dc5 | 0
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ (key[i] as number), 0x01000193)
  return hash >> 2
}
