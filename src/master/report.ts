/** What a master reports of itself for the cluster's status. */
import { isDnsOutage } from '#base/lib/network-error.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { TrackedStatus } from './forwarding/status-tracker.ts'
import type { Master } from './master.ts'

/**
 * Returns a master's report, in which `head` is the number of its node's head. `master` is undefined while
 * the process starts.
 */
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
    isFeedNew: isFeedNew(status, conditions),
  }
}

/** Returns whether the feed has no block after its start block yet, as far as this master can tell. */
function isFeedNew(status: TrackedStatus | undefined, conditions: readonly ConditionCode[]): boolean {
  if (status !== undefined) return (status.chain?.head.number ?? 0) <= (status.chain?.startBlockNumber ?? 0)

  // The master has no status because it has not joined the feed yet, so infer the result from its conditions:
  // a master waits for its node to sync only if it is about to begin a feed.
  return conditions.includes('master/client-syncing') && !conditions.includes('feed/unreachable')
}
