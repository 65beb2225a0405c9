/** What answers must know of the feed machine's state, which is stored with each commit. */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { decodeState, type FeedState } from '#feed/fork-choice/machine-state.ts'
import { unagreed } from '#feed/fork-choice/disputes/agreement.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import type { Board } from '#store/progress/shared-status.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { ResultCache } from './result-cache.ts'

type Stored = Pick<Snapshot, 'machine' | 'sequence'>

/** Blocks beside the chain whose frames too few masters have confirmed. */
export function unagreedIn(snapshot: Stored): ReadonlySet<BlockHash> {
  const state = stateIn(snapshot)
  return state === undefined ? new Set() : unagreed(state)
}

/**
 * Results are kept by block hash, but after a fence a block may have another frame, with other senders for example.
 * And a fork may be told after its first block, which changes the blob fees in receipts and in the fee history.
 * The returned function gives the cache for a snapshot. It reads the machine's state once for each commit.
 */
export function emptiedWhenStale(
  cache: ResultCache,
  board: Pick<Board, 'forksRevision'>,
): (snapshot: Stored) => ResultCache {
  let last = { sequence: -1, revision: 0 }
  let lastForks = board.forksRevision()
  return (snapshot) => {
    const forks = board.forksRevision()
    if (forks !== lastForks) cache.clear()
    lastForks = forks
    if (snapshot.sequence === last.sequence) return cache
    const revision = stateIn(snapshot)?.revision ?? 0
    if (revision !== last.revision) cache.clear()
    last = { sequence: snapshot.sequence, revision }
    return cache
  }
}

function stateIn(snapshot: Stored): FeedState | undefined {
  const stored = snapshot.machine()
  return stored && decodeState(decodeFeedProgress(stored).machine).state
}
