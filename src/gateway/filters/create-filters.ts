/** Assembles a gateway's filters (`filters.ts`), with their cache and the records that replicas keep of them. */
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import type { Links } from '#gateway/routing/links.ts'
import type { StatusTimestamps } from '#gateway/status/status-timestamps.ts'
import type { Random } from '#base/io/random.ts'
import { randomId } from '#ethereum/rpc/subscriptions/socket/socket-subscriptions.ts'
import { FilterCache } from './filter-cache.ts'
import { Filters, type FiltersDeps } from './filters.ts'
import { createFilterRecords } from './records.ts'
import { createServedHeads } from './served-heads.ts'
import { type FilterPeers, ownerOf, SharedFilters } from './shared-filters.ts'

interface Deps extends Omit<FiltersDeps, 'known' | 'heads' | 'records' | 'newId' | 'name'> {
  readonly links: Links
  readonly times: StatusTimestamps
  readonly random: Random
  /** Set if the gateway has several processes. */
  readonly peers: FilterPeers | undefined
}

export function createFilters(deps: Deps) {
  const { peers, clock, random } = deps
  const known = new FilterCache(deps)
  const heads = createServedHeads()
  const records = createFilterRecords(deps)
  const newId = (): string => {
    const id = randomId(random)
    return peers === undefined || ownerOf(id, peers.count) === peers.index ? id : newId()
  }
  const own = new Filters({ ...deps, known, heads, records, newId, name: randomId(random) })
  return {
    service: peers === undefined ? own : new SharedFilters(own, { peers, clock }),
    headMoved(decided: DecidedHead): void {
      heads.served(decided)
      known.sweep()
    },
  }
}
