/**
 * Gossip integration of a master: announces the cluster, feed and genesis, and discovers the replicas that
 * have the full state.
 */
import { readFileSync } from 'node:fs'
import type { Runtime } from '#cli/shared/runtime.ts'
import type { Follower } from '#master/follower.ts'
import type { MasterOptions } from '#master/options.ts'
import { linksOf, stateServers } from '#gossip/membership/discovery.ts'
import type { Member } from '#gossip/member.ts'
import { advertised, type Join } from './join.ts'

/** How long a new master waits for gossip before it concludes that no replica has the state. */
const PATIENCE_MS = 10_000
const LOOK_EVERY_MS = 50

/** Creates the gossip member of a master. It does not join until `run` is called. */
export function masterMember(options: MasterOptions, join: Join, { clock, scope }: Runtime) {
  // When a whole cluster restarts, a master may encounter a gap before any replica is up. It must then wait,
  // because every replica would lose its synced state if the feed skipped the gap. So this list is cached
  // across restarts, and is replaced only when another replica with the full state is found.
  let givers = join.notes.before.givers ?? []
  let joinedMs = clock.nowMs()
  const follow = ({ membership }: Member): void => {
    const found = linksOf(
      stateServers(membership).filter(({ record }) => record.state === 'full'),
      membership,
    )
    if (found.length === 0) return
    givers = found
    join.notes.keep({ givers: found.toSorted() })
  }
  return {
    /**
     * Returns the link addresses of the replicas with the full state, waiting for discovery if none is known
     * yet.
     */
    async findStateServers(): Promise<readonly string[]> {
      while (givers.length === 0 && clock.nowMs() - joinedMs < PATIENCE_MS)
        await clock.sleep(LOOK_EVERY_MS, scope.signal)
      return givers
    },
    /**
     * Joins gossip once the cluster ID has been read from the feed, so that another cluster's gossip network
     * rejects this master.
     */
    async run(standing: Follower['statusSource'], signal: AbortSignal): Promise<void> {
      while (standing.now() === undefined) await clock.sleep(LOOK_EVERY_MS, signal)
      const { cluster, chainId, generation } = await standing.joined
      const { id: name, link, feed, genesisPath } = options
      const card = { name, role: 'master', cluster, link, isDevNode: standing.now()?.isDevNode }
      joinedMs = clock.nowMs()
      const member = await join(card, () => ({ head: standing.now()?.clientNumber, generation }))
      // Announce the genesis first: a feed announced without one is assumed to be attached to a running node.
      if (genesisPath !== undefined) member.offerGenesis(readFileSync(genesisPath, 'utf8'))
      member.announce({
        feed: { address: advertised(feed, member.membership.self), chainId: Number(chainId) },
      })
      member.watch(() => follow(member))
    },
  }
}
