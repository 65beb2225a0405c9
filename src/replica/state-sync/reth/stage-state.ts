/**
 * Builds the staged state (store/base-state/staged-state.ts) from reth's database.
 *
 * Ranges of keys are copied, each at whatever block reth has reached, and are then checked against a state
 * root (staging/check.ts).
 *
 * The work is done in short steps. Each starts from what is stored, so a kill, a reorg or a restart of the
 * node can come between any two.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Clock } from '#base/io/clock.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { isEnd } from '#store/base-state/entries.ts'
import { readStagedMarker, stageRange, unstageRange } from '#store/base-state/staged-state.ts'
import { hasApplied } from '#store/base-state/sync-marker.ts'
import type { StoreView } from '#store/store-view.ts'
import { type CheckDeps, type CheckStep, checkStagedState, MOVED } from '#replica/state-sync/staging/check.ts'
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

/** The outcome of one step. `waiting` means that nothing can be done until the node or the feed has moved on. */
export type StagingStep = CheckStep | { readonly kind: 'waiting'; readonly reason: string }

export interface StagingDeps extends CheckDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  /** Smaller ranges than the default, for tests. */
  readonly rangeEntriesMax?: number
}

/**
 * Takes the next step towards a verified staged state. The stored progress consists of `next`, the key at
 * which copying continues, `readAt`, the block of the last range, and `check`, once that has begun.
 *
 * @throws Fault reth-db/*, state-sync/not-ready, store/*
 */
export function stageState(file: MdbxFile, deps: StagingDeps): StagingStep {
  const { store, copy } = deps
  const { next, readAt, check } = reading(copy, readStagedMarker)
  if (check !== undefined) return checkStagedState(deps)

  // Remove the last range if a reorg has dropped its block.
  if (readAt !== undefined && withSyncedState(store, (storeView) => !hasApplied(storeView, readAt))) {
    unstageRange(copy)
    return MOVED
  }

  return isEnd(next) ? checkStagedState(deps) : copyRange(file, { next, readAt }, deps)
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
    return `reth has written its database only up to block ${written}, and this replica needs block ${since.number}. reth writes it up to 50 blocks late, and in full when it stops`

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
