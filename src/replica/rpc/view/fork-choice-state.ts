/**
 * Reads what RPC needs from the fork choice state stored with each commit: which blocks are unconfirmed, and
 * when cached results become stale.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { decodeState, type FeedState } from '#feed/fork-choice/machine-state.ts'
import { blocksAwaitingVotes } from '#feed/fork-choice/disputes/agreement.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { ResultCache } from './result-cache.ts'

type Stored = Pick<Snapshot, 'machine' | 'sequence'>

/** Returns the non-canonical blocks whose frames too few masters have confirmed. */
export function unconfirmedBlocks(snapshot: Stored): ReadonlySet<BlockHash> {
  const state = stateIn(snapshot)
  return state === undefined ? new Set() : blocksAwaitingVotes(state)
}

/**
 * Returns a function that provides the cache for a snapshot, clearing it first if it is stale. The fork
 * choice state is read once per commit.
 *
 * Results are keyed by block hash, yet they can go stale in two ways. After a fence, a block may have a
 * different frame, for example with other senders. And a hard fork may be announced after its first block,
 * which changes the blob fees in receipts and in the fee history.
 */
export function withInvalidation(
  cache: ResultCache,
  sharedStatus: Pick<SharedStatus, 'forksRevision'>,
): (snapshot: Stored) => ResultCache {
  let last = { sequence: -1, revision: 0 }
  let lastForks = sharedStatus.forksRevision()
  return (snapshot) => {
    const forks = sharedStatus.forksRevision()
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
