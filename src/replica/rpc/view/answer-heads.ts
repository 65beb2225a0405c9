/**
 * The heads at which a snapshot may be served: those of its commit, capped at the verified block in mode
 * `verified`. During a switch they are the heads from before it. Nothing is served then, but the heads
 * reported for a position must not change.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import { planIn } from '#store/progress/switch-plan.ts'

export function createServedHeads(serve: 'eager' | 'verified'): (snapshot: Snapshot) => HeadContext {
  // The position is stored ahead of the machine's whole state, so read it once per commit, not per request.
  let last: { readonly sequence: number; readonly heads: HeadContext } | undefined
  return (snapshot) => {
    const { sequence } = snapshot
    if (last?.sequence !== sequence) last = { sequence, heads: servedHeads(snapshot, serve) }
    return last.heads
  }
}

function servedHeads(snapshot: Snapshot, serve: 'eager' | 'verified'): HeadContext {
  const plan = planIn(snapshot)
  const { head, safe, finalized, verified } = plan?.from ?? snapshot.heads
  const state = snapshot.machine()
  const position = plan?.decidedAt ?? (state === undefined ? 0 : decodeFeedProgress(state).decidedAt)
  const top = serve === 'verified' && verified.number < head.number ? verified : head
  const below = (mark: BlockRef): BlockRef => (mark.number > top.number ? top : mark)
  return { position, head: top, safe: below(safe), finalized: below(finalized) }
}
