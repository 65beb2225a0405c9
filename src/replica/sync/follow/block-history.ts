/**
 * The block history window: how far behind the head a store has blocks, receipts and logs. Pruning deletes
 * what has left the window. Restoring a snapshot fills it, and so does *backfill*, the download of older
 * blocks. It always covers the state history and the finalized block.
 */
import type { Horizon } from '#base/lib/options.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import { oldestRetained, SHORTEST_WINDOW } from './state-history.ts'
import { sizeLimitOf } from '#store/sealed/window.ts'

/** Rows of blocks dropped in one transaction, plus at most one block. */
export const PRUNED_BLOCK_ROWS_MAX = 4_000
/** A window is filled only to this share of its size, so that pruned blocks are not fetched again. */
const FILLED_SHARE = 0.9
/** A history that covers this share of its duration counts as complete. */
const COMPLETE_SHARE = 0.98

type Sized = Pick<Store, 'blockBytes'>

/** Returns the block below which a store is to be pruned, or undefined if none has left the window. */
export function blocksToPrune(
  window: Horizon | undefined,
  storeView: StoreView,
  store: Sized & { readonly sharedStatus?: Pick<SharedStatus, 'historyBlocksFrom'> },
): number | undefined {
  if (window === undefined) return undefined

  // `chainFrom` is the oldest stored block. Keep all blocks from the oldest of these three on:
  // - `wanted`: the start of the window, or the finalized block if that is older. `oldestRetained` is written
  // for the state history, so it gets `chainFrom` as the start of that history.
  // - The start of the state history, including the part that is still being copied or imported.
  // - The start of the shortest allowed window, 128 blocks below the head.
  const { chainFrom, windowFrom, heads } = storeView
  const historyFrom = Math.min(windowFrom, store.sharedStatus?.historyBlocksFrom() ?? windowFrom)
  const wanted = oldestRetained(window, { ...storeView, historyFrom: chainFrom }, store.blockBytes)
  const below = Math.min(wanted, historyFrom, heads.head.number - SHORTEST_WINDOW.blocks)
  return below > chainFrom ? below : undefined
}

/** Returns whether the stored blocks cover clearly less time than a window. */
export function isShortOf(window: Horizon, storeView: StoreView): boolean {
  return window.kind === 'time' && storedSeconds(storeView) < COMPLETE_SHARE * window.seconds
}

/**
 * Returns the block down to which a store is to be filled. For a duration or a size it is extrapolated from the stored
 * blocks, so call this again as they arrive.
 */
export function oldestWanted(window: Horizon, storeView: StoreView, store: Sized): number {
  const head = storeView.heads.head.number
  const oldest = Math.min(head, storeView.chainFrom)

  // Estimate where the window starts, by scaling the number of stored blocks from the time or bytes that they
  // take (`used`) to the window's `limit`.
  const extrapolate = (used: number, limit: number): number =>
    head + 1 - Math.ceil(((head + 1 - oldest) * limit) / Math.max(1, used))

  // A store that was reset to a newer block keeps its earlier blocks, up to `belowGap`, hidden until the gap
  // above them is filled. They count towards the size all the same, so a size limit must not stop the filling
  // before it reaches them.
  const bytesMax = sizeLimitOf(window)
  const belowGap = storeView.retainedTo() ?? Number.POSITIVE_INFINITY

  // Each of the window's limits (blocks, time and size) yields an oldest block. The tightest one applies.
  return Math.max(
    0,
    window.kind === 'blocks' ? head - window.blocks : 0,
    window.kind === 'time' ? extrapolate(storedSeconds(storeView), window.seconds) : 0,
    bytesMax === undefined ? 0 : Math.min(belowGap, extrapolate(store.blockBytes(), FILLED_SHARE * bytesMax)),
  )
}

/** Returns the time from the oldest stored block to the head. */
function storedSeconds(storeView: StoreView): number {
  const head = storeView.heads.head.number
  const secondsAt = (number: number): number => storeView.header(number)?.timestamp ?? 0
  return secondsAt(head) - secondsAt(Math.min(head, storeView.chainFrom))
}
