/** Assembles the parts that report on a gateway: the freshness of its head, its health and its status. */
import { FreshnessChecker, type FreshnessCheckerDeps, type MaxLag } from '#gateway/group/freshness.ts'
import type { GroupView } from '#gateway/head/head.ts'
import type { GroupHead } from '#gateway/head/leases/messages.ts'
import { feedOf, type Identity, type Links } from '#gateway/routing/links.ts'
import type { FeedHead } from '#gateway/routing/members.ts'
import { Health, type HealthDeps } from './health.ts'
import type { StatusTimestamps } from './status-timestamps.ts'
import { describeGateway, type GatewayStatus, type StatusInputs } from './status.ts'

interface Deps
  extends Pick<HealthDeps, 'standIn' | 'conditions' | 'clock'>,
    Pick<FreshnessCheckerDeps, 'head' | 'request'> {
  readonly group: GroupView | undefined
  readonly links: Links
  readonly times: StatusTimestamps
  /** Returns true while the process is short of memory. */
  readonly isLowOnMemory: () => boolean
  readonly publicCondition: { readonly now: HealthDeps['condition'] }
}

/**
 * Creates the health checks, the function that builds the `/status` response, and `pins`, which checks that
 * the served head is as new as a request demands with the headers `X-Session` and `X-Max-Lag`.
 */
export function createStatus(
  { id, maxLag }: { readonly id: string; readonly maxLag?: MaxLag | undefined },
  deps: Deps,
) {
  const { head, group, links, times, standIn, request, conditions, isLowOnMemory, clock } = deps
  const pins = new FreshnessChecker({
    head,
    request,
    clock,
    members: () => [...links.all('replica'), ...links.all('master')],
    feedOf: (at) => (group ? (at as GroupHead).feed : feedOf(links.identity() as Identity)),
  })
  const health = new Health(maxLag, {
    head,
    standIn,
    links,
    pins,
    times,
    conditions,
    condition: deps.publicCondition.now,
    clock,
  })

  const describe = (traffic: StatusInputs['traffic']): GatewayStatus => {
    const readiness = health.describe()
    const groupStatus = group?.status()
    const feed = (head.served() as FeedHead | undefined)?.feed
    return describeGateway({
      id,
      ...readiness,
      links: feed === undefined ? links : links.within(feed),
      group: groupStatus,
      served: head.served(),
      syncing: health.syncStatus(),
      times,
      holders: head.holders(),
      conditions: isLowOnMemory() ? ['memory/low', ...conditions.all()] : conditions.all(),
      traffic,
    })
  }

  return { pins, health, describe }
}
