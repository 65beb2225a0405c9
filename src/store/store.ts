/**
 * The interface of the store, a replica's versioned database on top of `KeyValue`. It contains the latest
 * state, recent state history, the canonical chain, side-chain frames and the fork-choice state. A single
 * writer applies each block in one transaction, and readers use views.
 *
 * A *partial-state* store started at a recent block without that block's state. It has its own (*local*) rows
 * only for the keys that blocks have changed, and reads the others from its base state. *Diff layers* hold
 * the newest blocks' changes until they are merged into the state tables. The store's *identity* names its
 * cluster, chain and feed. `historyFrom` is the oldest block whose state can be read.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { BlockFrame, Frame } from '#ethereum/chain/block/frame.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import type { WriteSpace } from '#base/io/storage/key-value.ts'
import type { RepairMarker } from './base-state/repair-marker.ts'
import type { RootCheckMarker } from './base-state/root-check-marker.ts'
import type { VerifiedMarker } from './base-state/verified.ts'
import type { BaseSnapshot } from './chunks/base-marker.ts'
import type { BlockRows } from './rows/block-rows.ts'
import type { OlderRows } from './rows/older-rows.ts'
import type { Heads, StoreStartBlock, StoredFork, StoreIdentity } from './identity.ts'
import type { SealedUpdate } from './sealed/sealed-marker.ts'
import type { StoreView } from './store-view.ts'
import type { ReadKey } from './chunks/lookup.ts'
import type { KeyRange, TrieStatus, TrieStep } from './trie/trie-status.ts'

/** An open store. Any thread may open views, but only one may write. */
export interface Store {
  /** Returns the store's identity, or undefined before `initialise`. */
  identity(): StoreIdentity | undefined
  /**
   * Returns the forks that masters have reported since the store's config was written, the newest report
   * last.
   */
  forks(): readonly StoredFork[]
  /**
   * Writes the first block, the state of a genesis and the identity, in several transactions if needed. An
   * interrupted attempt is repeated from the start. If the store has the full state, this also completes its trie.
   * An existing store moves to `start` if that is a later join point, and retains only its blocks.
   * @throws Fault store/foreign where the store belongs to another cluster, chain, generation, feed or schema
   */
  initialise(identity: StoreIdentity, start: Genesis | StoreStartBlock): void
  /**
   * Blocks until all commits so far are on disk. Without this call, a commit becomes durable within a few
   * seconds.
   */
  sync(): void

  /**
   * Reports whether the store has a verified state trie. If so, it verifies the state root of each applied block
   * and can generate Merkle proofs. This changes when a build begins or ends.
   */
  keepsTrie(): boolean
  /** Returns the status of the state trie. If the store was opened with `trie`, it is never `none`. */
  trieStatus(): TrieStatus
  /**
   * Runs one step of the trie's build (trie/README.md), which takes about as long as appending `leavesMax`
   * leaves. If the finished trie did not match the head's state root, it compares the two again. Call it
   * between commits; it does not advance their sequence number.
   *
   * @throws Fault state-sync/malformed if the downloaded copy of the state cannot be decoded
   */
  buildTrie(leavesMax: number): TrieStep
  /**
   * Starts a build of the trie, or of one range of its keys. The trie
   * is not used until `buildTrie` has verified it again.
   */
  rebuildTrie(range?: KeyRange): void
  /** Removes the trie, if there is one. The store must have been opened without `trie`. */
  dropTrie(): void
  /**
   * Appends rows of the trie that came with the base snapshot, which saves most of the build. The first call
   * empties the trie. If `buildTrie` runs before `finishTrieImport`, the import is abandoned.
   */
  importTrie(rows: readonly Row[]): void
  finishTrieImport(): void

  /**
   * Reports whether the store started without a state. If so, every applied frame must include the previous
   * values of the keys that it changes.
   */
  hasPartialState(): boolean
  /**
   * Completes a pending `StoreWriter.restartAt` in several transactions, and does nothing if there is none.
   * An interrupted attempt is repeated by the next call.
   */
  finishRestart(): void

  /** Opens a view of the last commit. The caller must release it within a second. */
  view(): StoreView
  /** Runs `change` in one transaction, which an exception rolls back. Returns the new commit sequence. */
  commit(change: (writer: StoreWriter) => void, space?: WriteSpace): number
  /** Merges all diff layers, in several transactions. Call it before reading the state tables directly. */
  flushDiffLayers(): void

  /** Returns the approximate disk usage of history in bytes. */
  historyBytes(): number
  /** Returns the approximate disk usage of the state and its history in bytes. */
  stateBytes(): number
  /** Returns the approximate disk usage of blocks, receipts, logs and their indexes in bytes. */
  blockBytes(): number
  /**
   * Reports whether the store was created by a release that never pruned blocks, and has had no block pruned
   * since.
   */
  predatesRetention(): boolean

  /**
   * Starts a bulk run, which applies any number of finalized blocks above the head without history.
   *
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

/** A bulk run, which collects the changes of many finalized blocks in memory and writes them without history. */
export interface BulkApply {
  /** Returns the last added block, or the head if none has been added. */
  last(): BlockRef
  /**
   * Adds the next block and takes ownership of its rows. After an exception, applying the same blocks again
   * from the start makes the store consistent.
   */
  add(rows: BlockRows): void
  /** Returns true when the memory limit is reached. The caller should then call `finish`. */
  isFull(): boolean
  /**
   * Checks the state after the last block against the root in its header. If the result is false, none of
   * that state is written and this object must not be used again. Without a trie the root is not checked. In
   * a store that an earlier run left incomplete, only `finish` can check it.
   */
  verifyRoot(): boolean
  /**
   * Writes the remaining rows, and moves the head and `historyFrom` to the last block. `change` runs in the
   * last transaction.
   *
   * @returns the sequence number of that commit
   * @throws Fault store/state-root if the root could not be checked earlier and differs; the store stays
   *   incomplete
   */
  finish(change: (writer: StoreWriter) => void): number
}

/** The changes that can be made within one commit. */
export interface StoreWriter {
  /** Returns the head, including this transaction's changes. */
  head(): BlockRef
  /**
   * Applies a frame whose parent is the head to the state, history, trie, chain and logs, and makes its block
   * the head.
   *
   * @throws Fault store/state-root if the store has a trie and its root differs from the header's
   */
  apply(frame: Frame): void
  /**
   * Undoes the head block, makes its parent the head, and returns the block's original frame.
   *
   * @throws Fault replica/reorg-too-deep if the parent is outside the state history window
   */
  undo(): Frame

  /**
   * Backfills one block: stores and indexes the proven parent of the oldest block, without its state changes.
   *
   * @returns the number of the store's oldest block. It is below the new block if that block connects the
   * chain to the blocks that the store kept at a `restartAt`.
   */
  prepend(older: BlockFrame): number
  /** Like `prepend`, for a block that another thread has encoded. */
  prependRows(rows: OlderRows): number
  setForks(forks: readonly StoredFork[]): void

  /**
   * Makes a snapshot the base state of a partial-state store. Its block must be finalized and canonical
   * (chunks/sweep.ts).
   */
  setBaseSnapshot(snapshot: BaseSnapshot): void
  /**
   * Deletes local rows whose values the base snapshot also has, for as long as `shouldContinue` returns true.
   * `chunks` returns the function that reads a key from the snapshot with this id.
   */
  sweep(chunks: (id: string) => ReadKey, shouldContinue: () => boolean): void
  /**
   * Records that the state does not match its root, or the progress of repairing it
   * (base-state/repair-marker.ts).
   */
  repair(change: Partial<RepairMarker>): void
  /** Records the progress or the result of a root check (base-state/root-check-marker.ts). */
  setRootCheck(marker: RootCheckMarker): void
  /** Records that a root check has passed, or that the store needs one (base-state/verified.ts). */
  setVerified(marker: VerifiedMarker): void

  /** Sets the safe, finalized and verified blocks (see `Heads`). Only `apply` and `undo` move the head. */
  setFinality(finality: Omit<Heads, 'head'>): void
  /** Returns the next feed position to read, including this transaction's changes. */
  position(): number
  /** Stores the fork-choice state, which may have any size, and the next feed position to read. */
  setMachine(position: number, state: Uint8Array): void

  /**
   * Restarts the store at a newer block, without a state. All its state becomes invalid. Its blocks are
   * dropped, or hidden until the blocks between them and `start` have been fetched (retained-blocks.ts). The
   * identity, the heads from `setFinality` and the fork-choice state are kept. The store must not be used
   * before `finishRestart`.
   */
  restartAt(start: StoreStartBlock): void
  /**
   * Deletes the state and the state history of a partial-state store, but keeps its blocks. The head becomes
   * the store's start block, so it can no longer be undone. The head must not be in a gap.
   */
  dropState(): void
  /** Replaces everything but the identity with a join point of the same feed. */
  replaceWith(point: StoreStartBlock): void
  /**
   * Records that the head is moving to this block in several transactions. The store must not be served until
   * this is reset to undefined.
   */
  setCatchingUpTo(number: number | undefined): void

  /** Stores a side-chain frame, or a part of an incomplete frame, under a key of up to 64 bytes. */
  putSide(key: Uint8Array, bytes: Uint8Array): void
  removeSide(key: Uint8Array): void
  side(key: Uint8Array): Uint8Array | undefined

  /** Returns the last block whose logs are in the index. */
  indexed(): number
  /**
   * Adds the logs of further blocks to the index, oldest first, until about `rowsMax` *postings* (one for
   * each address and topic of a log) are written. Returns true when the head is indexed.
   */
  index(rowsMax: number): boolean
  /**
   * Compacts the log index if that is due, by moving about `postingsMax` postings into a list that covers
   * more blocks.
   */
  joinPostings(postingsMax: number): void

  /** Merges a few changes from the diff layers into the state tables, if a merge is due. */
  merge(): void
  /**
   * Advances `historyFrom` to `number`, and deletes about `rowsMax` history rows of the blocks up to it.
   * Returns true when done. Rows of blocks that are still diff layers are left for a later call.
   */
  pruneHistory(number: number, rowsMax: number): boolean
  /**
   * Like `pruneHistory`, for blocks that are sealed. Their state stays readable, and the trie keeps its history, but
   * they can no longer be undone.
   */
  pruneSealedRows(number: number, rowsMax: number): void
  /** Replaces the list of sealed segments that the store serves. */
  setSealed(update: SealedUpdate): void
  /** Deletes about `rowsMax` rows of the oldest blocks below `number`, which must not be above `historyFrom`. */
  pruneBlocks(number: number, rowsMax: number): void
  /** Returns true if `widenHistory` has work to do. */
  shouldWiden(): boolean
  /**
   * Compacts old history: moves about `rowsMax` rows into segments that cover more blocks, which readers
   * search with fewer seeks. Returns true when nothing is left to move.
   */
  widenHistory(rowsMax: number): boolean
}

/** Runs `read` on a new view and releases the view afterwards, even if `read` throws. */
export function withView<T>(store: Pick<Store, 'view'>, read: (storeView: StoreView) => T): T {
  const storeView = store.view()
  try {
    return read(storeView)
  } finally {
    storeView.release()
  }
}
