/**
 * Derives the latest, safe and finalized heads to serve from a view of the store, with the feed position at
 * which fork choice selected them. They are the heads of the commit that the view shows.
 *
 * A large commit, such as a deep reorg, spans several database transactions. Between those, the heads from
 * before the commit are returned. Nothing is served then, but the heads reported for a feed position must
 * never change.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { StoreView } from '#store/store-view.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import { readPlan } from '#store/progress/commit-plan.ts'

/** Creates a function that returns a view's served heads, memoized per commit. */
export function createServedHeads(): (storeView: StoreView) => HeadContext {
  // The position is stored together with the whole fork choice state, so decode it once per commit, not per
  // request.
  let last: { readonly sequence: number; readonly heads: HeadContext } | undefined
  return (storeView) => {
    const { sequence } = storeView
    if (last?.sequence !== sequence) last = { sequence, heads: servedHeads(storeView) }
    return last.heads
  }
}

function servedHeads(storeView: StoreView): HeadContext {
  // A large commit stores a *plan* until its last transaction. It has the heads from before the commit
  // (`from`), and the feed position at which they were selected.
  const plan = readPlan(storeView)
  const { head, safe, finalized } = plan?.from ?? storeView.heads
  const state = storeView.machine()
  const position = plan?.decidedAt ?? (state === undefined ? 0 : decodeFeedProgress(state).decidedAt)

  const capped = (block: BlockRef): BlockRef => (block.number > head.number ? head : block)
  return { position, head, safe: capped(safe), finalized: capped(finalized) }
}
