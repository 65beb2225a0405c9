/** Reads of a store by code that runs beside its applier. */
import { type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { Fault } from '#lib/fault.ts'
import { decodeState, type FeedState, UNDISPUTED } from '#feed/fork-choice/machine-state.ts'
import type { CopyMark } from '#store/base-state/copy-mark.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { inSnapshot, type Store } from '#store/store.ts'

/**
 * Runs `read` on a snapshot for which the copy is valid.
 * @throws Fault copy/not-now in the middle of a switch, or if the copy is not that of this chain
 */
export function withCopy<T>(
  store: Pick<Store, 'snapshot'>,
  read: (snapshot: Snapshot, mark: CopyMark) => T,
): T {
  return inSnapshot(store, (snapshot) => {
    if (snapshot.baseMark() !== undefined)
      throw notNow(
        'the replica stands on a snapshot: take that with --snapshots peer:ADDRESS, not with --state-from',
      )
    const mark = snapshot.copied()
    if (mark === undefined) throw notNow('the replica has no copy of the state that fits its chain')
    return read(snapshot, mark)
  })
}

/**
 * Checks that the copy may take values from this block: it must be on one chain with all earlier ones.
 * @throws Fault copy/not-now
 */
export function requireApplied(store: Pick<Store, 'snapshot'>, block: BlockRef): void {
  withCopy(store, ({ hashAt }, { since }) => {
    if (block.number < since.number || hashAt(block.number) !== block.hash)
      throw notNow(`state was read at block ${describeBlock(block)}, which this replica has not applied`)
  })
}

/** What the store's feed says about wrong frames (docs/proof.md). A fence changes a block's frame, and not its hash. */
export function trustIn(
  snapshot: Snapshot,
): Pick<FeedState, 'revision' | 'voidFrom'> & { readonly isInDoubt: boolean } {
  const stored = snapshot.machine()
  const { revision, voidFrom, dispute } =
    stored === undefined ? UNDISPUTED : decodeState(decodeFeedProgress(stored).machine).state
  return { revision, voidFrom, isInDoubt: voidFrom !== undefined || dispute !== undefined }
}

export function notNow(why: string): Fault<'copy/not-now'> {
  return new Fault('copy/not-now', why)
}
