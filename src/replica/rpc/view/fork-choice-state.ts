/**
 * Reads what RPC needs from the fork choice state stored with each commit: which blocks are unconfirmed, and
 * when results that were read earlier become stale.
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

/** Returns a number that changes whenever a block may get another frame under the same hash, as after a fence. */
export function frameRevisionOf(snapshot: Stored): number {
  return stateIn(snapshot)?.revision ?? 0
}

/** Two snapshots with the same revision agree about every block that both have. */
export type RevisionOf = (snapshot: Revised) => string
type Revised = Stored & Pick<Snapshot, 'repairMarker'>

/**
 * Returns a function that reads a snapshot's revision, once per commit.
 *
 * A block's hash does not fix everything that is served for it. After a fence, it may have a different frame, for
 * example with other senders or state. A repair withdraws or replaces the state below it. And a hard fork may be
 * announced after its first block, which changes the rules of calls and the blob fees.
 */
export function createRevisionReader(sharedStatus: Pick<SharedStatus, 'forksRevision'>): RevisionOf {
  let last = { sequence: -1, forks: 0, revision: '' }
  return (snapshot) => {
    const forks = sharedStatus.forksRevision()
    if (snapshot.sequence !== last.sequence || forks !== last.forks) {
      const { verdict, copyNumberMin } = snapshot.repairMarker()
      const revision = [forks, frameRevisionOf(snapshot), verdict, copyNumberMin].join()
      last = { sequence: snapshot.sequence, forks, revision }
    }
    return last.revision
  }
}

/** Returns a function that provides the cache for a snapshot, clearing it first if the revision has changed. */
export function withInvalidation(
  cache: ResultCache,
  revisionOf: RevisionOf,
): (snapshot: Revised) => ResultCache {
  let last: string | undefined
  return (snapshot) => {
    const revision = revisionOf(snapshot)
    if (revision !== last) cache.clear()
    last = revision
    return cache
  }
}

function stateIn(snapshot: Stored): FeedState | undefined {
  const stored = snapshot.machine()
  return stored && decodeState(decodeFeedProgress(stored).machine).state
}
