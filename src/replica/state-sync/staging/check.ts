/**
 * Checks a complete staged state (store/base-state/staged-state.ts) against the state root of one block, and
 * loads it once it has passed. Copies from reth's database and from other replicas both come this way.
 *
 * The ranges were read at different blocks. The store has a row for every key that blocks have changed, so
 * its rows at the check's block are copied into an *overlay*, which corrects the ranges. Ranges and overlay
 * are then hashed together.
 *
 * The work is done in short steps. Each starts from what is stored, so a kill or a reorg can come between any
 * two.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { fractionBelow, type Range } from '#store/base-state/entries.ts'
import {
  cancelCheck,
  hashStagedRange,
  readStagedMarker,
  readStagedRange,
  releaseStagedBelow,
  type StagedMarker,
  stageRows,
  startCheck,
} from '#store/base-state/staged-state.ts'
import { hasApplied } from '#store/base-state/sync-marker.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { blockToRead } from '#replica/state-sync/source.ts'
import { withSyncedState } from '#replica/state-sync/store-reads.ts'

/** The store's rows that are copied in one step. */
const ROWS_MAX = 8_192
/**
 * The staged rows that have been loaded are freed only after this many ranges, because each commit waits for
 * the disk.
 */
const RANGES_PER_RELEASE = 8
/** Roughly the share of the time that each phase takes. Loading takes the rest. */
const WEIGHTS = { copying: 0.3, hashing: 0.5 }

/** The outcome of one step. `moved` means that it has made progress, and another one is needed. */
export type CheckStep =
  { readonly kind: 'moved' } | { readonly kind: 'verified' | 'mismatch'; readonly block: BlockRef }

export interface CheckDeps {
  readonly store: Pick<Store, 'view'>
  /** The database that holds the staged state. */
  readonly copy: KeyValue
}

export const MOVED = { kind: 'moved' } as const

/**
 * Takes the next step of the check. All ranges must be staged.
 *
 * @throws Fault state-sync/not-ready, store/*
 */
export function checkStagedState(deps: CheckDeps): CheckStep {
  const { store, copy } = deps
  const { readAt, check } = reading(copy, readStagedMarker)
  if (check === undefined) {
    beginCheck(readAt as BlockRef, deps)
    return MOVED
  }

  // Continue the check against the state root of `block`, unless a reorg has dropped that block.
  const { block } = check
  if (withSyncedState(store, (storeView) => !hasApplied(storeView, block))) {
    cancelCheck(copy)
    return MOVED
  }
  if (check.phase === 'verified') return { kind: 'verified', block }
  if (check.phase === 'hashing') return hashStagedRange(copy, check) ? MOVED : { kind: 'mismatch', block }

  // Copy the store's rows at the check's block into the overlay. They undo the changes of later blocks, so
  // the blocks of the ranges must still be canonical. The state of the check's block must not be pruned
  // either. `pinHistory` prevents that, except for a while after a restart.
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
function beginCheck(readAt: BlockRef, { store, copy }: CheckDeps): void {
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
 * Keeps the applier from pruning the state of the check's block while the store's rows at that block are
 * copied, which may take longer than the store keeps state history. Call it after each step.
 */
export function pinHistory(copy: KeyValue, sharedStatus: Pick<SharedStatus, 'setStagedFrom'>): void {
  const { check } = reading(copy, readStagedMarker)
  sharedStatus.setStagedFrom(check?.phase === 'overlay' ? check.block.number : undefined)
}

/**
 * Creates the function that reads the next range of the verified state. Each call's `from` must be where the
 * synced state ends.
 */
export function createStagedLoader(copy: KeyValue): (from: Uint8Array) => Range {
  let loaded = 0

  return (from) => {
    // Free the staged rows below `from`, which have been loaded. That is safe only once a range has been
    // stored. From then on, a reorg that removes the check's block restarts state sync and discards all
    // staged state, so the freed rows are never needed again.
    loaded++
    if (loaded % RANGES_PER_RELEASE === 0) releaseStagedBelow(copy, from)
    return readStagedRange(copy, from)
  }
}

/**
 * Returns the share of copying, hashing and loading that is done. Each phase goes in key order, so its
 * progress is the fraction of the key space below its `next` key.
 *
 * @param synced the key at which the synced state ends
 */
export function shareDone(marker: StagedMarker, synced: Uint8Array): number {
  const staged = WEIGHTS.copying * fractionBelow(marker.next) + WEIGHTS.hashing * shareHashed(marker)
  return 1 - (1 - staged) * (1 - fractionBelow(synced))
}

/** Returns the fraction of the key space that the check has hashed. */
export function shareHashed({ check }: StagedMarker): number {
  if (check?.phase === 'verified') return 1
  return check?.phase === 'hashing' ? fractionBelow(fromHex(check.next)) : 0
}
