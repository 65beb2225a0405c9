/**
 * Assembles a gateway's polling filters (`eth_newFilter`), with their cache. Replicas store a *record* of
 * each filter, with its criteria and progress, so that any gateway can serve its next poll.
 */
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import type { Subscriptions } from '#gateway/subscriptions/subscriptions.ts'
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Random } from '#base/io/random.ts'
import { randomId } from '#ethereum/rpc/subscriptions/socket/socket-subscriptions.ts'
import { FilterCache } from './filter-cache.ts'
import { Filters, type FiltersDeps } from './filters.ts'
import { createFilterRecords, type FilterRecordsDeps } from './records.ts'
import { createServedHeads } from './served-heads.ts'
import { type FilterPeers, ownerOf, SharedFilters } from './shared-filters.ts'
import { SharedLogs } from './shared-logs.ts'

interface Deps extends Pick<FiltersDeps, 'request' | 'clock'> {
  readonly members: Pick<FiltersDeps, 'settings'> & Pick<FilterRecordsDeps, 'links' | 'times'>
  readonly subscriptions: Subscriptions
  readonly random: Random
  readonly budget?: MemoryBudget | undefined
  /** Set if the gateway has several workers. */
  readonly peers: FilterPeers | undefined
}

/** Creates the service for the filter methods, and the function to call with each served head. */
export function createFilters(
  { members, subscriptions, request, peers, budget, clock, random }: Deps,
  scope: Scope,
) {
  const { links, times, settings } = members
  const { events, hasOutage, pending, pendingObjects } = subscriptions

  const known = new FilterCache({ pending, clock })
  const heads = createServedHeads()
  const sharedLogs = new SharedLogs({ request, budget, clock }, scope)
  const records = createFilterRecords({ links, times, clock })

  /**
   * Draws random ids until one maps to this worker. In a gateway of several workers, a filter's id
   * determines which of them serves it.
   */
  const newId = (): string => {
    const id = randomId(random)
    const isOwn = peers === undefined || ownerOf(id, peers.count) === peers.index
    return isOwn ? id : newId()
  }

  const own = new Filters({
    known,
    heads,
    sharedLogs,
    records,
    events,
    hasOutage,
    pending,
    pendingObjects,
    settings,
    request,
    clock,
    newId,
    name: randomId(random),
  })

  return {
    service: peers === undefined ? own : new SharedFilters(own, { peers, clock }),
    headMoved(decided: DecidedHead): void {
      heads.served(decided)
      known.sweep()
      sharedLogs.sweep()
    },
  }
}
