/** What a master reports of itself for the cluster's status. */
import { isDnsOutage } from '#base/lib/network-error.ts'
import type { Master } from './master.ts'

/** Describes a master. It is undefined while the process starts. */
export function describeMaster(master: Master | undefined) {
  if (master === undefined) return { notReadyReason: 'this master is starting' }
  const conditions = master.conditions()
  const status = master.statusSource.now()
  return {
    conditions,
    notReadyReason: master.maintenance.notReadyReason(),
    clientError: isDnsOutage(master.disconnectReason() ?? null) ? 'DNS lookup failed (EAI_AGAIN)' : undefined,
    head: status?.clientNumber,
    feedHead: status?.chain?.head.number,
    blocks: status?.recentBlocks?.list,
    // A master waits for its node to sync only before it begins a feed.
    isFeedNew: status
      ? (status.chain?.head.number ?? 0) <= (status.chain?.startBlockNumber ?? 0)
      : conditions.includes('master/client-syncing') && !conditions.includes('feed/unreachable'),
  }
}
