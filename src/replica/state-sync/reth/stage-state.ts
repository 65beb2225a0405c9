/**
 * Builds the staged state (store/base-state/staged-state.ts) from reth's database.
 *
 * First, ranges of keys are copied, each at whatever block reth has reached. Then comes the *check* against
 * the state root of one block. The store has a row for every key that blocks have changed, so its rows at
 * that block are copied into an *overlay*, which corrects the ranges. Finally, ranges and overlay are hashed
 * together.
 *
 * The work is done in short steps. Each starts from what is stored, so a kill, a reorg or a restart of the
 * node can come between any two.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { fromHex } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { isEnd } from '#store/base-state/entries.ts'
import {
  cancelCheck,
  hashStagedRange,
  readStagedMarker,
  stageRange,
  stageRows,
  startCheck,
  unstageRange,
} from '#store/base-state/staged-state.ts'
import { hasApplied } from '#store/base-state/sync-marker.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import { blockToRead } from '#replica/state-sync/source.ts'
import { withSyncedState } from '#replica/state-sync/store-reads.ts'
import { type Commit, type MdbxFile, readCommit } from './mdbx.ts'
import { hasBlock, readCheckpoint, readStateRange } from './tables.ts'

/**
 * A range ends at either limit. The time limit keeps this thread responsive, and lets a read fit between two
 * of reth's commits.
 */
const RANGE_ENTRIES_MAX = 8_192
const RANGE_MS_MAX = 100
const ENTRIES_PER_CLOCK_READ = 128
/** The store's rows that are copied in one step. */
const ROWS_MAX = 8_192

/** The outcome of one step. */
export type StagingStep =
  /** The step has made progress, and another one is needed. */
  | { readonly kind: 'moved' }
  /** Nothing can be done until the node or the feed has moved on. */
  | { readonly kind: 'waiting'; readonly reason: string }
  | { readonly kind: 'verified' | 'mismatch'; readonly block: BlockRef }

export interface StagingDeps {
  readonly store: Pick<Store, 'view'>
  /** The database that holds the staged state. */
  readonly copy: KeyValue
  readonly clock: Pick<Clock, 'nowMs'>
  /** Smaller ranges than the default, for tests. */
  readonly rangeEntriesMax?: number
}

const MOVED = { kind: 'moved' } as const

/**
 * Takes the next step towards a verified staged state. The stored progress consists of `next`, the key at
 * which copying continues, `readAt`, the block of the last range, and `check`, once that has begun.
 *
 * @throws Fault reth-db/*, state-sync/not-ready, store/*
 */
export function stageState(file: MdbxFile, deps: StagingDeps): StagingStep {
  const { store, copy } = deps
  const { next, readAt, check } = reading(copy, readStagedMarker)
  const isDropped = (block: BlockRef): boolean =>
    withSyncedState(store, (storeView) => !hasApplied(storeView, block))

  // Copy ranges until the key space is covered, and then begin the check. A range that a reorg has dropped is removed.
  if (check === undefined) {
    if (readAt !== undefined && isDropped(readAt)) unstageRange(copy)
    else if (readAt !== undefined && isEnd(next)) beginCheck(readAt, deps)
    else return copyRange(file, { next, readAt }, deps)
    return MOVED
  }

  // Continue the check against the state root of `block`, unless a reorg has dropped that block.
  const { block } = check
  if (isDropped(block)) {
    cancelCheck(copy)
    return MOVED
  }
  if (check.phase === 'verified') return { kind: 'verified', block }
  if (check.phase === 'hashing') return hashStagedRange(copy, check) ? MOVED : { kind: 'mismatch', block }

  // Copy the store's rows at the check's block into the overlay. They undo the changes of later blocks, so
  // the blocks of the ranges must still be canonical. The state of the check's block must not be pruned
  // either. reth-source.ts prevents that, except for a while after a restart.
  const rows = withSyncedState(store, (storeView) => {
    const isCanonical = [block, readAt ?? block].every((one) => hasApplied(storeView, one))
    if (!isCanonical || block.number < storeView.historyFrom) return undefined
    return storeView.localRows(block.number, { from: fromHex(check.next), rowsMax: ROWS_MAX })
  })

  if (rows === undefined) cancelCheck(copy)
  else stageRows(copy, check, rows)
  return MOVED
}

/**
 * Chooses the block against whose state root the ranges are checked, and starts the check. It prefers a block
 * that is unlikely to be reorged out, even if the ranges are newer, because the store has the previous value
 * of every key that has changed since. The store cannot restore a contract's storage that a block has
 * cleared, however. So if a block in between may have done that, the check uses `readAt`, the block of the
 * last range.
 */
function beginCheck(readAt: BlockRef, { store, copy }: StagingDeps): void {
  const header = withSyncedState(store, (storeView) => {
    if (!hasApplied(storeView, readAt)) return undefined

    // `settled` is the preferred block, and `lastClearedAt` the newest one that may have cleared a contract's
    // storage.
    const settled = blockToRead(storeView)
    const lacksSlots = Math.min(storeView.lastClearedAt, readAt.number) > settled.number
    return lacksSlots ? storeView.header(readAt.number) : settled
  })
  if (header !== undefined) startCheck(copy, refOf(header), header.stateRoot)
}

/**
 * Returns the block of the store's chain whose state a commit of reth's database has, or else the reason why
 * the commit cannot be used now. reth may have written only some changes of its newest blocks. The store's
 * rows correct that, so the store must have every change after the last block that reth has written in full.
 *
 * @param since the block at which state sync began. The store has every change since then
 */
export function blockOfCommit(commit: Commit, storeView: StoreView, since: BlockRef): BlockRef | string {
  // `number` is the newest block in reth's database, and `written` the newest one that it has written in
  // full. reth's own "staged sync" is unrelated to the staged state: during it, the database matches no
  // block.
  const { number, written, isSyncing } = readCheckpoint(commit)
  if (isSyncing) return 'reth is in a staged sync'
  if (written < since.number)
    return `reth has written its database only up to block ${written}, and this replica needs block ${since.number}. reth writes it every few blocks, and when it stops`

  const hash = storeView.hashAt(number)
  if (hash === undefined) return `reth's database is at block ${number}, which this replica does not have`
  if (!hasBlock(commit, { hash })) return `reth's database is at a block ${number} that is not canonical`

  for (let at = written; at <= number; at++)
    if (storeView.isInGap(at)) return `reth's database is at block ${at}, which is in a gap of the feed`
  return { number, hash }
}

/** Reads the next range from the newest commit of reth's database, and stages it. */
function copyRange(
  file: MdbxFile,
  { next, readAt }: { readonly next: Uint8Array; readonly readAt: BlockRef | undefined },
  { store, copy, clock, rangeEntriesMax = RANGE_ENTRIES_MAX }: StagingDeps,
): StagingStep {
  const read = readCommit(file, (commit) => {
    // Check the last range's block and the commit's block in one view, so that they are on the same chain.
    const block = withSyncedState(store, (storeView, { since }) => {
      if (readAt !== undefined && !hasApplied(storeView, readAt))
        return 'a reorg has dropped the block of the last range'
      return blockOfCommit(commit, storeView, since)
    })
    if (typeof block === 'string') return block

    const untilMs = clock.nowMs() + RANGE_MS_MAX
    const isFull = (entries: number): boolean =>
      entries >= rangeEntriesMax || (entries % ENTRIES_PER_CLOCK_READ === 0 && clock.nowMs() >= untilMs)
    return { block, range: readStateRange(commit, next, isFull) }
  })
  if (read === undefined)
    return { kind: 'waiting', reason: 'reth commits more often than a range can be read' }
  if (typeof read.value === 'string') return { kind: 'waiting', reason: read.value }

  stageRange(copy, read.value.range, read.value.block)
  return MOVED
}
