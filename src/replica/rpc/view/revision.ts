/** Determines when results that were read from an earlier view of the store become stale. */
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { StoreView } from '#store/store-view.ts'
import type { ResultCache } from './result-cache.ts'

/**
 * Returns a view's revision. Two views with the same revision serve the same results for every block that
 * both have.
 */
export type RevisionOf = (storeView: Revised) => string
type Revised = Pick<StoreView, 'sequence' | 'repairMarker'>

/**
 * Returns a function that reads a view's revision, once per commit.
 *
 * A block's hash does not determine everything that is served for it. A repair withdraws or replaces the
 * state that the block builds on, and a hard fork may be announced after its first block, which changes the
 * rules of calls and the blob fees. Either event changes the revision.
 */
export function createRevisionReader(sharedStatus: Pick<SharedStatus, 'forksRevision'>): RevisionOf {
  let last = { sequence: -1, forks: 0, revision: '' }
  return (storeView) => {
    const forks = sharedStatus.forksRevision()
    if (storeView.sequence !== last.sequence || forks !== last.forks) {
      const { verdict, copyNumberMin } = storeView.repairMarker()
      const revision = [forks, verdict, copyNumberMin].join()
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
