/** Determines from a replica's status whether it still depends on a node for state. */
import type { ReplicaStatus } from '#cluster/link/codec/link.ts'

/**
 * Returns true if the replica's store started empty on an attached feed, and state sync has not yet copied
 * the rest of the state.
 */
export function lacksState({
  hasPartialState,
  syncProgress = [],
}: Pick<ReplicaStatus, 'hasPartialState' | 'syncProgress'>): boolean {
  return (
    hasPartialState === true &&
    !syncProgress.some(({ what, permille }) => what === 'state' && permille === 1_000)
  )
}
