/**
 * The versioned store over KeyValue. It contains the latest state, the history within the horizon, the
 * canonical chain, side frames, and the state of the feed machine. One writer applies each block in one
 * transaction; readers use snapshots.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Frame } from '#chain/block/frame.ts'
import type { Genesis } from '#chain/fork/genesis.ts'
import type { BlockRows } from './rows/block-rows.ts'
import type { Heads, LivingStart, StoredFork, StoreIdentity } from './identity.ts'
import type { Snapshot } from './snapshot.ts'
import type { ReadKey } from './chunks/lookup.ts'

export interface Store {
  /** Undefined until `initialise`. */
  identity(): StoreIdentity | undefined
  /** Forks that masters have reported since the store's config was written, the newest report last. */
  forks(): readonly StoredFork[]
  /**
   * Writes the first block, the state of a genesis and the identity, in several transactions if needed. An
   * interrupted attempt is repeated from the start.
   * @throws Fault store/foreign where the store belongs to another cluster, chain, generation, feed or schema
   */
  initialise(identity: StoreIdentity, start: Genesis | LivingStart): void
  /**
   * True where the store keeps a state trie. It then proves the state root of each applied block and can make
   * Merkle proofs.
   */
  keepsTrie(): boolean
  /** True where the store began without a state. It then applies only frames with the values before. */
  hasHoles(): boolean
  /**
   * Finishes what `StoreWriter.restartAt` has begun, in several transactions. Does nothing where nothing was begun. An
   * interrupted attempt is repeated by the next call.
   */
  finishRestart(): void
  /** A snapshot of the last commit. The caller must release it within a second. */
  snapshot(): Snapshot
  /** Runs `change` in one transaction, which an exception rolls back. Returns the new commit sequence. */
  commit(change: (writer: StoreWriter) => void): number
  /** Merges all waiting blocks, in several transactions. Call it before reading the tables of the state directly. */
  settle(): void
  /** The approximate disk space of history. */
  historyBytes(): number
  /**
   * Applies any number of final blocks above the head, without history.
   * @param bytesMax approximate limit of the changes held in memory
   */
  bulk(bytesMax?: number): BulkApply
  /**
   * Removes the blocks that an unfinished `bulk` left above the head, because `apply` may put other blocks at
   * their numbers. Does nothing if that run has changed the state, since only `bulk` can continue from that
   * state.
   */
  dropAboveHead(): void
}

export interface BulkApply {
  /** The last added block; at first the head. */
  last(): BlockRef
  /**
   * Adds the next block and takes ownership of its rows. After an exception, applying the same blocks again
   * from the start makes the store consistent.
   */
  add(rows: BlockRows): void
  /** True when the memory limit is reached. The caller should then call `finish`. */
  isFull(): boolean
  /**
   * False where the state after the last block does not have the root in its header. Nothing of that state is
   * written then, and this object must not be used again. Without a trie the root is not checked. In a store
   * that an earlier run left incomplete, only `finish` can check it.
   */
  provesRoot(): boolean
  /**
   * Writes the remaining rows; head and historyFrom := the last block. `change` runs in the last transaction.
   * Returns its sequence.
   * @throws Fault store/state-root where the trie had to be rebuilt and has another root; the store stays
   * incomplete
   */
  finish(change: (writer: StoreWriter) => void): number
}

export interface StoreWriter {
  /** The head within this transaction. */
  head(): BlockRef
  /** Applies a frame whose parent is the head: state, history, trie, chain, logs; head := the block.
   *  @throws Fault store/state-root where the store keeps a trie and the header has another root */
  apply(frame: Frame): void
  /**
   * Undoes the head block from history and returns its original frame; head := its parent.
   * @throws Fault replica/too-deep below the horizon
   */
  undo(): Frame
  /** Stores and indexes the proven parent of the oldest block, without its changes of the state. */
  prepend(older: Pick<Frame, 'block' | 'receipts'>): void
  setForks(forks: readonly StoredFork[]): void
  /** Puts the snapshot of a final block of this chain under a store with holes (chunks/sweep.ts). */
  standOn(snapshot: { readonly id: string; readonly block: BlockRef }): void
  /** Removes rows whose values that snapshot has too, as long as `goesOn` is true. */
  sweep(chunks: (id: string) => ReadKey, goesOn: () => boolean): void
  /** Sets the safe, finalized and verified blocks. Only apply and undo move the head. */
  setMarks(marks: Omit<Heads, 'head'>): void
  /** Stores the feed machine's state, of any size, and the next feed position to read. */
  setMachine(position: number, state: Uint8Array): void
  /**
   * Begins the store again at a newer block, without a state. All its blocks and all its state are void. Only the
   * identity, the marks of `setMarks` and the machine's state stay. The store must not be used before `finishRestart`.
   */
  restartAt(start: LivingStart): void
  /**
   * Marks that the head is moving to this block in several transactions. Until the mark is removed, the store
   * must not be served.
   */
  setCatchingUpTo(number: number | undefined): void
  /**
   * Stores a frame beside the canonical chain, or a part of an unfinished frame, under a key of up to 64
   * bytes.
   */
  putSide(key: Uint8Array, bytes: Uint8Array): void
  removeSide(key: Uint8Array): void
  side(key: Uint8Array): Uint8Array | undefined
  /** The last block whose logs are in the index. */
  indexed(): number
  /**
   * Adds the logs of further blocks to the index, oldest first, until about `rowsMax` postings are written.
   * Returns true when the head is indexed.
   */
  index(rowsMax: number): boolean
  /** Moves about `postingsMax` postings into a wider run of the index, if one is due. */
  joinPostings(postingsMax: number): void
  /** Merges a few changes of waiting blocks into the tables of the state, if that is due. */
  merge(): void
  /**
   * Drops only the history of blocks up to `number`; `historyFrom` := number. Each call deletes about
   * `rowsMax` rows. Returns true when done. Rows of waiting blocks stay for a later call.
   */
  pruneHistory(number: number, rowsMax: number): boolean
  /** True while history can be widened further. */
  isToWiden(): boolean
  /**
   * Moves about `rowsMax` rows of old history to wider stretches, where readers need fewer steps. Returns
   * true when there is nothing left to move.
   */
  widenHistory(rowsMax: number): boolean
}

/** Runs `read` on a snapshot, and releases the snapshot. */
export function inSnapshot<T>(store: Pick<Store, 'snapshot'>, read: (snapshot: Snapshot) => T): T {
  const snapshot = store.snapshot()
  try {
    return read(snapshot)
  } finally {
    snapshot.release()
  }
}
