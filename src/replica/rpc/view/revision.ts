/** Determines when results that were read from an earlier view of the store become stale. */
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { StoreView } from '#store/store-view.ts'
import type { ResultCache } from './result-cache.ts'

/**
 * Returns a view's revision. Two views with the same revision serve the same results for every block that
 * both have.
 */
export type RevisionOf = (storeView: Revised) => string
type Revised = Pick<StoreView, 'sequence' | 'repairMarker' | 'keyDrops'>

/**
 * Returns a function that reads a view's revision, once per commit.
 *
 * A block's hash does not determine everything that is served for it, so these events change the revision:
 * - A repair: the store finds that its state does not match the state root, and stops serving or replaces it.
 * - A drop of the keys that were fetched on demand, from which cached replays may have been computed.
 * - The announcement of a hard fork, which may come after the fork's first block, and changes the rules of
 *   calls and the blob fees.
 */
export function createRevisionReader(sharedStatus: Pick<SharedStatus, 'forksRevision'>): RevisionOf {
  let last = { sequence: -1, forks: 0, revision: '' }
  return (storeView) => {
    const forks = sharedStatus.forksRevision()
    if (storeView.sequence !== last.sequence || forks !== last.forks) {
      // Both fields change with a repair. `verdict` says whether the state is trusted, and `copyNumberMin`
      // rises when a downloaded copy of the state is discarded.
      const { verdict, copyNumberMin } = storeView.repairMarker()
      const revision = [forks, verdict, copyNumberMin, storeView.keyDrops()].join()
      last = { sequence: storeView.sequence, forks, revision }
    }
    return last.revision
  }
}

/** Returns a function that provides the cache for a view, clearing it first if the revision has changed. */
export function withInvalidation(
  cache: ResultCache,
  revisionOf: RevisionOf,
): (storeView: Revised) => ResultCache {
  let last: string | undefined
  return (storeView) => {
    const revision = revisionOf(storeView)
    if (revision !== last) cache.clear()
    last = revision
    return cache
  }
}
