/** What a master reports of itself for the cluster's status. */
import type { Follower } from './follower.ts'

/** Describes a master. Its follower is undefined while the process starts. */
export function describeMaster(follower: Follower | undefined) {
  if (follower === undefined) return { notReadyReason: 'this master is starting' }
  const conditions = follower.conditions()
  const status = follower.statusSource.now()
  return {
    conditions,
    notReadyReason: follower.maintenance.notReadyReason(),
    head: status?.clientNumber,
    feedHead: status?.chain?.head.number,
    blocks: status?.recentBlocks?.list,
    // A master waits for its node to sync only before it begins a feed.
    isFeedNew: status
      ? (status.chain?.head.number ?? 0) <= (status.chain?.startBlockNumber ?? 0)
      : conditions.includes('master/client-syncing') && !conditions.includes('feed/unreachable'),
  }
}
