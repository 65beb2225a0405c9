/**
 * Repairs a store whose state does not match its root, whether the trie's build or a root check has found that.
 *
 * The state consists of a base state, usually the copy that state sync has downloaded, and the store's own rows,
 * which blocks have written. A mismatch does not show which is wrong, so each one discards more:
 * 1. the copy, which state sync downloads again;
 * 2. the copy and the own rows, which also removes the effect of a wrong frame;
 * 3. the whole store.
 *
 * The store's repair marker counts the attempts, and keeps readers from all state until the root matches again.
 */
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { Logger } from '#base/io/logger.ts'
import { settledNumber } from '#replica/state-sync/source.ts'
import { type Store, type StoreWriter, withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'

/** The reason with which state sync accuses its own replica, whose own rows keep each copy from being verified. */
export const COPIES_KEEP_FAILING = 'several copies of the state have not matched the state root'

/** The attempts that replace state within the store. If the root still differs after them, its sources are wrong. */
const ATTEMPTS_MAX = 2
/**
 * The most blocks whose changes are kept when the own rows are discarded, so that a reorg can still undo them. They
 * are undone and applied again in one transaction.
 */
const KEPT_BLOCKS_MAX = 16

export interface RepairDeps {
  readonly store: Pick<Store, 'view' | 'hasPartialState' | 'rebuildTrie' | 'trieStatus'>
  /** Commits a change. Returns false if the store cannot be written now. */
  readonly commit: (change: (writer: StoreWriter) => void) => boolean
  /** Called whenever only replacing the whole store can help. */
  readonly onWrongRows?: () => void
  readonly log: Logger
}

/** Takes the next step of the repair, unless it must wait. Call it again for as long as the mismatch lasts. */
export function repairState(reason: string, deps: RepairDeps): void {
  const { store, commit, log } = deps
  const { verdict, attempts, copy } = withView(store, (view) => ({
    ...view.repairMarker(),
    copy: view.stateSyncMarker(),
  }))
  if (verdict === 'wrongRows') return deps.onWrongRows?.()

  // Give up on the store if new copies have not helped, or if it started at genesis and so has no copy.
  if (!store.hasPartialState() || attempts >= ATTEMPTS_MAX) {
    commit((writer) => writer.repair({ verdict: 'wrongRows' }))
    return
  }

  // A store that is based on a snapshot has no copy to download again, and so gets here at its next call. It must
  // not wait for a newer snapshot, which no replica can take if all are based on the wrong one.
  if (attempts > 0) return discardOwnRows(reason, deps)

  // Discard the copy by requiring a higher copy number than its own. State sync numbers the copies that it
  // downloads.
  const discarded = copy && { copyNumberMin: copy.copyNumber + 1 }
  if (!commit((writer) => writer.repair({ verdict: 'wrongBase', attempts: 1, ...discarded }))) return
  restartTrie(store)
  log.warn('the copy of the state is wrong: replacing it', { reason })
}

/**
 * Makes a recent block the store's start block, which discards its base state and its own rows but keeps its
 * blocks. Does nothing before that block is above those that may be wrong, or if this has been tried already.
 */
export function discardOwnRows(reason: string, { store, commit, log }: RepairDeps): void {
  const { start, attempts, copyNumberMin } = withView(store, (view) => ({
    ...view.repairMarker(),
    start: newStartNumber(view),
  }))
  if (start === undefined || attempts >= ATTEMPTS_MAX) return

  const isCommitted = commit((writer) => {
    const kept: Frame[] = []
    while (writer.head().number > start) kept.unshift(writer.undo())
    writer.dropState()
    for (const frame of kept) writer.apply(frame)
    writer.repair({ verdict: 'wrongBase', attempts: ATTEMPTS_MAX, copyNumberMin: copyNumberMin + 1 })
  })
  if (!isCommitted) return

  restartTrie(store)
  log.warn('the state that blocks have written may be wrong: replacing it', { reason, block: start })
}

/** Starts a new build of the trie, if the store keeps one. */
export function restartTrie(store: RepairDeps['store']): void {
  if (store.trieStatus().kind !== 'none') store.rebuildTrie()
}

/** Returns the block at which the state can start over, or undefined if there is none yet. */
function newStartNumber(view: StoreView): number | undefined {
  const start = Math.max(settledNumber(view), view.heads.head.number - KEPT_BLOCKS_MAX, view.prunedTo)
  const suspectTo = Math.max(view.repairedAt, view.repairMarker().unchecked?.to ?? 0)
  return start < suspectTo || view.isInGap(start) || view.catchingUpTo !== undefined ? undefined : start
}
