/**
 * Gossip integration of a master: announces the cluster, feed and genesis, and discovers the replicas that
 * have the full state or a snapshot.
 *
 * Each member describes itself in a gossip *record*, with its name, its role and the address for links. A
 * *state server* is a replica from which the state can be copied.
 */
import { toJsonInteger } from '#base/lib/json-integer.ts'
import { genesisTextReader } from '#service/runtime/genesis-file.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import type { Master } from '#master/master.ts'
import type { MasterOptions } from '#master/options.ts'
import {
  bestStateServers,
  hostOf,
  linksOf,
  snapshotServers,
  stateServers,
} from '#cluster/gossip/membership/discovery.ts'
import { holdStateSlot, type StateSyncClient } from '#cluster/gossip/tasks/state-slot.ts'
import type { Scope } from '#base/lib/scope.ts'
import { type StateSyncOptions, syncsFromNode, syncsFromReplicas } from '#replica/state-sync/options.ts'
import type { DiscoveredPeers } from '#replica/state-sync/sources.ts'
import type { RepositoryOptions } from '#cluster/snapshot/options.ts'
import type { Member } from '#cluster/gossip/member.ts'
import { absolute, isWildcard, withHost } from '#service/runtime/ports/addresses.ts'
import { isLocal } from '#base/io/net/transport.ts'
import { ignoreFault } from '#cluster/gossip/net/requests.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { GossipOptions } from '#cluster/gossip/options.ts'
import type { Join } from './join.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'

/** How long a new master waits for gossip before it concludes that no replica has the state. */
const DISCOVERY_TIMEOUT_MS = 10_000
/** The longest wait for the other members' records before the feed's address is announced. */
const MEMBERSHIP_SYNC_TIMEOUT_MS = 3_000
/**
 * How long a master waits for the cluster ID from its feed. It then joins gossip without a link address, so
 * that it appears in the cluster's status, but gateways and replicas do not use it yet.
 */
const UNLISTED_MS_MAX = 3_000
const POLL_INTERVAL_MS = 50

export type MasterMember = ReturnType<typeof createMasterMember>

/** Creates the gossip member of a master. It does not join until `run` is called. */
export function createMasterMember(
  options: MasterOptions & GossipOptions,
  join: Join,
  { clock, log, scope }: Runtime,
) {
  // The link addresses of the replicas with the full state, which supply the state that the node has pruned.
  // The list is cached across restarts, and is replaced only when another such replica is found. After a
  // restart of the whole cluster, a master may encounter a gap before any replica is up. It must then wait
  // for their state and not skip the gap, because each replica would lose its synced state if the feed lacked
  // the gap's changes.
  let serverLinks = join.cache.previous.stateServers ?? []
  const expectsMembers = options.join.length > 0 || join.cache.previous.peers !== undefined
  let joinedMs = clock.nowMs()
  /** The gossip member, once it has joined the feed's cluster. */
  let joined: Member | undefined

  /** Returns the link addresses of the members that serve state, the full state, and snapshots. */
  const discover = () => {
    if (joined === undefined) return { servers: [], full: [], snapshots: [] }
    const { servers, full } = bestStateServers(joined.membership)
    return { servers, full, snapshots: snapshotServers(joined.membership) }
  }

  const updateServers = ({ membership }: Member): void => {
    const complete = stateServers(membership).filter(({ record }) => record.state === 'full')
    const found = linksOf(complete, membership)
    if (found.length === 0) return

    serverLinks = found
    join.cache.update({ stateServers: found.toSorted() })
  }

  /**
   * Returns a getter for the feed address to announce. The address in `--feed` may work only from this
   * machine, as a container's name does, so the one that the feed host advertises is preferred. That applies
   * only while the feed host is a gossip member, because otherwise nothing has verified its advertised
   * address.
   */
  const findFeedAddress = async (feed: string, member: Member): Promise<() => string> => {
    const { membership, links } = member
    const given = isWildcard(feed) ? withHost(feed, hostOf(membership.self)) : absolute(feed)

    // Connect to the feed host to learn the address that it advertises. A URL names Kafka, which has no such
    // host.
    const advertised = feed.includes('://') ? undefined : await links.connect(feed).catch(ignoreFault)
    if (advertised === undefined || advertised === given || isLocal(advertised)) return () => given

    // Wait for the other members' records before announcing anything, because a replica keeps the first feed address
    // that it finds.
    while (expectsMembers && !member.isSynced() && clock.nowMs() - joinedMs < MEMBERSHIP_SYNC_TIMEOUT_MS)
      await clock.sleep(POLL_INTERVAL_MS, scope.signal)
    return () => (membership.table.rows.has(advertised) ? advertised : given)
  }

  return {
    /**
     * Returns the link addresses of the replicas with the full state, waiting for discovery if none is known
     * yet.
     */
    async findStateServers(): Promise<readonly string[]> {
      while (expectsMembers && serverLinks.length === 0 && clock.nowMs() - joinedMs < DISCOVERY_TIMEOUT_MS)
        await clock.sleep(POLL_INTERVAL_MS, scope.signal)
      return serverLinks
    },

    /** True if this master has `--join`, or knew other members in an earlier run. */
    expectsMembers,

    /** Returns whether a live member serves the whole state or a snapshot. */
    hasStateSource(): boolean {
      const { full, snapshots } = discover()
      return full.length + snapshots.length > 0
    },

    /**
     * Returns a function that lists the members from which the master's local store may be filled.
     *
     * A state server admits only a few copying members at once, by leasing each a *slot*. If replicas are the
     * store's only source, this function also holds such a slot while the store needs state and `storeScope`
     * is open.
     *
     * @param progress returns the share of the state that is copied, or undefined while the store needs none
     */
    findSources(
      store: Pick<StateSyncOptions, 'stateFrom' | 'stateMode'> &
        RepositoryOptions &
        Pick<DiscoveredPeers, 'masters'>,
      progress: StateSyncClient['progress'],
      storeScope: Scope,
    ): () => DiscoveredPeers {
      const { stateFrom, snapshots, masters } = store
      const findsState = stateFrom.length === 0 && syncsFromReplicas(store)
      const usesOnlyReplicas = findsState && !syncsFromNode(store)
      const findsSnapshots = snapshots.length > 0 || usesOnlyReplicas

      let slot: readonly string[] = []
      const setServers = (links: readonly string[]): void => {
        slot = links
      }
      if (usesOnlyReplicas)
        storeScope.spawn('hold a state server slot', async (signal) => {
          while (joined === undefined) await clock.sleep(POLL_INTERVAL_MS, signal)
          await holdStateSlot({ progress, setServers }, joined.taskDeps, signal)
        })

      return () => {
        const { servers, full, snapshots: snapshotLinks } = discover()
        return {
          masters,
          state: findsState ? { servers, full, slot } : undefined,
          joinFrom: servers,
          snapshots: findsSnapshots ? snapshotLinks : undefined,
        }
      }
    },

    /**
     * Announces this master once the cluster ID has been read from the feed, so that another cluster never
     * uses it. If that takes long, it first joins without a link address, so that the cluster's status shows
     * what it waits for.
     */
    async run(port: ProcessPort, statusSource: Master['statusSource'], signal: AbortSignal): Promise<void> {
      const { id: name, feed, genesisPath } = options
      let generation: number | undefined
      const healthReport = () => ({ head: statusSource.now()?.clientNumber, generation })

      // Wait for the cluster ID, and join as a starting member if that takes long.
      let earlyJoin: Promise<Member> | undefined
      const timer = clock.after(UNLISTED_MS_MAX, () => {
        if (!expectsMembers) return
        const starting = { name, role: 'master', cluster: options.cluster, isStarting: true } as const
        earlyJoin = join(port, starting, healthReport)
        earlyJoin.catch(() => {}) // it is awaited below
      })
      const identity = await orAborted(statusSource.joined, signal).finally(() => timer.cancel())
      if (identity === undefined) return

      const { cluster, chainId } = identity
      const isDevNode = statusSource.now()?.isDevNode
      const record = { name, role: 'master', cluster, link: port.address, isDevNode }
      generation = identity.generation
      joinedMs = clock.nowMs()

      const member = await (earlyJoin ?? join(port, record, healthReport))
      if (!member.membership.claimCluster(cluster)) {
        const fields = {
          code: 'handshake/cluster' satisfies FaultCode,
          cluster,
          members: member.membership.cluster,
        }
        return log.error('the members at --join belong to another cluster than the feed', fields)
      }

      member.announce({ ...record, isStarting: undefined })
      member.watch(() => updateServers(member))
      joined = member

      // A master that expects no members announces its genesis and its feed only once one has joined, because
      // offering the genesis reads the whole file.
      if (genesisPath !== undefined && !expectsMembers) {
        const found = Promise.withResolvers<void>()
        member.watch(() => {
          if (member.membership.others('alive').length > 0) found.resolve()
        })
        await orAborted(found.promise, signal)
        signal.throwIfAborted()
      }

      // Announce the genesis first: a feed announced without one is assumed to be attached to a running node.
      if (genesisPath !== undefined) member.offerGenesis(genesisTextReader(genesisPath))
      const feedAddress = await findFeedAddress(feed, member)
      member.watch(() =>
        member.announce({ feed: { address: feedAddress(), chainId: toJsonInteger(chainId) } }),
      )
    },
  }
}
