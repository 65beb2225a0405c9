/**
 * Gossip integration of a replica: discovers whatever its options leave unset. That can be the feed, the
 * genesis, the masters, and the members that serve the full state or a snapshot.
 *
 * Each member describes itself in a gossip *record*, with its name, its role and what it serves. A *state
 * server* is a replica from which the state can be copied. It admits only a few copying replicas at once, by
 * leasing each of them a *slot*.
 */
import { existsSync, readFileSync } from 'node:fs'
import { join as joinPath } from 'node:path'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { hasImported } from '#service/replica/synced-state.ts'
import { openLocalChunks } from '#service/snapshot/locations.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { createProblemLog } from '#base/io/logger.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { wantsBackfill, type BackfillOptions } from '#replica/backfill/options.ts'
import {
  isOnDemandReplica,
  type StateSyncOptions,
  syncsFromNode,
  syncsFromReplicas,
} from '#replica/state-sync/options.ts'
import type { DiscoveredPeers } from '#replica/state-sync/sources.ts'
import {
  bestStateServers,
  completeReplicas,
  discoverChain,
  linksOf,
  otherReplicas,
  snapshotServers,
} from '#cluster/gossip/membership/discovery.ts'
import type { Member } from '#cluster/gossip/member.ts'
import type { GossipOptions } from '#cluster/gossip/options.ts'
import { genesisTextReader } from '#service/runtime/genesis-file.ts'
import { fetchGenesis, genesisHashOf } from '#cluster/gossip/tasks/genesis.ts'
import { StateElection } from '#cluster/gossip/tasks/state-election.ts'
import { holdStateSlot } from '#cluster/gossip/tasks/state-slot.ts'
import { type BaseOptions, GOSSIP_LOCATION } from '#cluster/snapshot/options.ts'
import { createSharedStatus, hasWrongBase, type SharedStatus } from '#store/progress/shared-status.ts'
import type { HealthReport } from '#cluster/gossip/codec/facts.ts'
import { createPeerBroadcaster } from './discovered-peers.ts'
import type { Join } from './join.ts'
import type { CachedGossip, MemberCache } from './member-cache.ts'
import { offerSnapshots } from './snapshots.ts'

const POLL_INTERVAL_MS = 50
/**
 * How long a replica waits for a master's announcement before it logs the wait. A replica with `--feed` or a
 * cached feed address may then start without an announcement.
 */
const DISCOVERY_TIMEOUT_MS = 10_000
/** The longest wait for the other members' records to arrive. */
const MEMBERSHIP_SYNC_TIMEOUT_MS = 3_000
/** The file in the data directory that holds a genesis fetched from another member. */
const GENESIS_FILE = 'fetched-genesis.json'

type ConfiguredOptions = ReplicaOptions & StateSyncOptions & BackfillOptions & BaseOptions & GossipOptions
type DiscoverableOptions = Pick<ConfiguredOptions, 'feed' | 'chain' | 'genesisPath' | 'masters'>

export interface JoinedReplica {
  /** The replica's options, with discovered values in place of unset ones. */
  readonly options: DiscoverableOptions & Pick<ConfiguredOptions, 'stateMode'>
  readonly isOnDemand: boolean
  /** Returns the peers that gossip has discovered so far. Undefined without `--join`. */
  readonly found: (() => DiscoveredPeers) | undefined
  /**
   * Calls `listener` regularly with the replicas from which missing keys can be fetched. The list is undefined
   * once this replica has the full state.
   */
  watchStatePeers(listener: (addresses: readonly string[] | undefined) => void): void
}

/** What a replica decides once, at its start, about what it discovers through gossip. */
interface DiscoveryPlan {
  readonly options: JoinedReplica['options']
  /** True if `--join` is set. */
  readonly discovers: boolean
  readonly isOnDemand: boolean
  /** True if the replica may download the state from a node. */
  readonly usesNode: boolean
  /** True if gossip chooses the replicas from which the state is synced. */
  readonly findsState: boolean
  readonly findsSnapshots: boolean
  /** The time after which the replica no longer waits for the other members' records. */
  readonly untilMs: number
}

/**
 * Joins gossip as a replica, waits until the missing options have been discovered, and then keeps the
 * replica's readiness, state and snapshots announced. Without `--join` it only announces, and discovers
 * nothing.
 *
 * @param configured has `isUnlisted` set if gateways must not route requests to this replica
 * @throws Fault handshake/* if all members in `--join` reject this replica, and the Faults of `Join`
 */
export async function joinAsReplica(
  configured: ConfiguredOptions & { readonly isUnlisted: boolean; readonly isTemporary?: boolean },
  {
    join,
    port,
    sharedStatus: statusBuffer,
  }: { readonly join: Join; readonly port: ProcessPort; readonly sharedStatus: SharedArrayBuffer },
  runtime: Runtime,
): Promise<JoinedReplica> {
  const member = await join(
    port,
    {
      name: configured.id,
      role: 'replica',
      link: port.address,
      isStarting: true,
      ...(configured.isUnlisted && { isUnlisted: true }),
      ...(isOnDemandReplica(configured) && { isOnDemand: true }),
    },
    createHealthReporter(runtime),
  )
  const discovers = configured.join.length > 0
  const untilMs = runtime.clock.nowMs() + MEMBERSHIP_SYNC_TIMEOUT_MS

  const filled = await fillOptions(configured, { member, cache: join.cache }, runtime)
  const options = { ...filled, stateMode: chooseStateMode(configured, filled.masters, runtime) }

  // Announce again whether the replica is on-demand, because a discovered genesis may have changed that.
  const isOnDemand = isOnDemandReplica({ ...configured, ...filled })
  member.announce({ isOnDemand: isOnDemand || undefined })
  if (discovers && isOnDemand) await waitForMembers({ member, untilMs }, runtime)

  const findsSnapshots =
    discovers &&
    !isOnDemand &&
    (await shouldDiscoverSnapshots({ ...configured, ...options }, { member, untilMs }, runtime))

  // Let gossip choose the state servers if the replica stores state, may copy it from replicas, and has
  // neither `--state-from` nor a genesis from which to build it.
  const findsState =
    discovers &&
    configured.serve !== 'index' &&
    configured.stateFrom.length === 0 &&
    syncsFromReplicas(configured) &&
    options.genesisPath === undefined

  // Offer the genesis only with `--join`, because offering it reads the whole file, and other members can also fetch it
  // from a master.
  if (discovers && options.genesisPath !== undefined)
    member.offerGenesis(genesisTextReader(options.genesisPath))

  const usesNode = syncsFromNode(options)
  const plan = { options, discovers, isOnDemand, usesNode, findsState, findsSnapshots, untilMs }
  const sharedStatus = createSharedStatus(statusBuffer)
  const gossip = new ReplicaGossip({ configured, plan }, { member, sharedStatus }, runtime)
  gossip.start()

  return {
    options,
    isOnDemand,
    found: discovers ? () => gossip.discoveredPeers() : undefined,
    watchStatePeers: (listener) => member.watch(() => listener(gossip.statePeers())),
  }
}

/** Keeps a running replica's member record current, and derives its peers from the membership. */
class ReplicaGossip {
  readonly #configured: ConfiguredOptions
  readonly #plan: DiscoveryPlan
  readonly #member: Member
  readonly #sharedStatus: SharedStatus
  readonly #runtime: Runtime

  /** Decides whether this replica downloads the state from a node, or leaves that to another replica. */
  readonly #election = new StateElection()
  /** The link address of the state server on which this replica holds a slot, or an empty list. */
  #slot: readonly string[] = []
  /** The fraction of the state that state sync has copied. */
  #syncedRatio = 0

  constructor(
    { configured, plan }: { readonly configured: ConfiguredOptions; readonly plan: DiscoveryPlan },
    { member, sharedStatus }: { readonly member: Member; readonly sharedStatus: SharedStatus },
    runtime: Runtime,
  ) {
    this.#configured = configured
    this.#plan = plan
    this.#member = member
    this.#sharedStatus = sharedStatus
    this.#runtime = runtime
  }

  /** Starts the announcements and the background tasks. They run until the runtime's scope closes. */
  start(): void {
    const member = this.#member
    const sharedStatus = this.#sharedStatus
    const configured = this.#configured
    const { discovers, isOnDemand, usesNode, findsState } = this.#plan
    const broadcast = createPeerBroadcaster(this.#runtime.scope)

    // State sync runs if it has a source: state servers, a node, or a state dump that was imported into the
    // data directory.
    const syncsState =
      !isOnDemand && (findsState || usesNode || configured.stateFrom.length > 0 || hasImported(configured))

    member.watch(() => member.announce({ isStarting: sharedStatus.isReady() ? undefined : true }))
    if (discovers) member.watch(() => broadcast(this.discoveredPeers()))
    if (syncsState) member.watch(() => this.#announceSyncProgress())
    if (findsState) this.#holdStateSlot()

    const snapshots = { repository: openLocalChunks(configured), isComplete: () => this.#hasWholeSnapshot() }
    offerSnapshots(snapshots, member, this.#runtime)
    member.watch(() => member.announce({ isComplete: this.#isComplete() || undefined }))

    // Report that the replica awaits the full state only while it has a source for it. A rollout waits for a
    // replica that reports this, and would otherwise wait in vain.
    if (syncsState)
      member.watch(() => sharedStatus.setAwaitsState(!this.#isComplete() && this.#canGetState()))
  }

  /** Returns the peers that the replica's threads should use now. */
  discoveredPeers(): DiscoveredPeers {
    const { membership } = this.#member
    const { options, isOnDemand, findsState, findsSnapshots } = this.#plan

    const masters = this.#configured.masters.length > 0 ? [] : mastersOf(this.#member)
    const state = findsState
      ? { ...bestStateServers(membership), slot: this.#slot, isFollowing: this.#election.isFollowing }
      : undefined

    return {
      masters: masters.length > 0 ? masters : options.masters,
      state,
      joinFrom: isOnDemand ? completeReplicas(membership) : bestStateServers(membership).servers,
      snapshots: findsSnapshots ? snapshotServers(membership) : undefined,
      replicas: this.#awaitsMembers() ? undefined : otherReplicas(membership),
    }
  }

  /** Returns the replicas from which missing keys can be fetched, or undefined if this replica has the full state. */
  statePeers(): readonly string[] | undefined {
    if (this.#syncedRatio === 1 || this.#hasWholeSnapshot()) return undefined

    const discovered = this.#plan.discovers ? completeReplicas(this.#member.membership) : []
    return [...this.#configured.stateFrom, ...discovered]
  }

  /**
   * Reads the progress of state sync, decides again whether this replica or another downloads from the node,
   * and announces what state this replica can serve.
   */
  #announceSyncProgress(): void {
    const { clock, meter } = this.#runtime
    this.#syncedRatio = meter.threadTotal('drover_replica_state_sync_progress_ratio') ?? 0
    const rethPermille = this.#sharedStatus.rethProgress()?.permille

    if (this.#plan.findsState && this.#plan.usesNode) {
      const own = { progress: this.#pendingProgress(), rethPermille }
      this.#election.update(this.#member.membership, own, clock.nowMs())
    }

    let state: 'full' | 'syncing' | undefined
    if (this.#syncedRatio === 1) state = 'full'
    else if (this.#downloadsFromNode()) state = 'syncing'

    // Do not offer a state that is known to differ from its state root.
    this.#member.announce({
      state: this.#sharedStatus.conditions().includes('trie/mismatch') ? undefined : state,
      rethPermille: state === 'syncing' ? rethPermille : undefined,
      stagedPermille: state === 'syncing' ? this.#sharedStatus.stagedProgress()?.permille : undefined,
    })
  }

  /** Holds a slot on a state server whenever this replica needs state, and does not download it from a node. */
  #holdStateSlot(): void {
    const syncClient = {
      progress: () => (this.#downloadsFromNode() ? undefined : this.#pendingProgress()),
      setServers: (links: readonly string[]) => {
        this.#slot = links
      },
    }
    this.#runtime.scope.spawn('hold a state server slot', (signal) =>
      holdStateSlot(syncClient, this.#member.taskDeps, signal),
    )
  }

  /** Returns true if this replica may download from a node, and has not left that to another replica (`isFollowing`). */
  #downloadsFromNode(): boolean {
    return this.#plan.usesNode && !this.#election.isFollowing
  }

  /** Returns the synced fraction of the state, or undefined if the replica is not ready, has it all, or uses a snapshot. */
  #pendingProgress(): number | undefined {
    // `baseProgress` is the download progress of the snapshot that the store is based on, if there is one.
    const status = this.#sharedStatus
    const needsState = status.isReady() && this.#syncedRatio < 1 && !status.baseProgress()
    return needsState ? this.#syncedRatio : undefined
  }

  /** Returns true if the replica is based on a snapshot, has all of it locally, and knows of no wrong value in it. */
  #hasWholeSnapshot(): boolean {
    const status = this.#sharedStatus
    return status.isReady() && status.baseProgress()?.permille === 1_000 && !hasWrongBase(status)
  }

  /** Returns true if the replica has the full state: from state sync, a snapshot, or a feed that starts at genesis. */
  #isComplete(): boolean {
    const status = this.#sharedStatus
    if (!status.isReady() || this.#configured.serve === 'index' || hasWrongBase(status)) return false
    if (this.#syncedRatio === 1 || this.#hasWholeSnapshot()) return true

    // With a genesis, the feed supplies the full state, unless the replica is on-demand or has started from a
    // snapshot (`baseProgress`).
    const { options, isOnDemand } = this.#plan
    return options.genesisPath !== undefined && !isOnDemand && !status.baseProgress()
  }

  /** Returns true if state sync has begun, or if a complete replica is known or may still be discovered. */
  #canGetState(): boolean {
    if (this.#syncedRatio > 0) return true
    if (this.#plan.discovers && this.#awaitsMembers()) return true
    return completeReplicas(this.#member.membership).length > 0
  }

  /** Returns true until the other members' records have arrived, or the wait for them has timed out. */
  #awaitsMembers(): boolean {
    return !this.#member.isSynced() && this.#runtime.clock.nowMs() < this.#plan.untilMs
  }
}

/**
 * Returns the `--state` mode to use. That is the configured one, unless the replica uses gossip and knows no
 * way to reach a node: no master, enode or reth database. It then copies the state only from replicas if the
 * configured mode allows that, and otherwise fetches keys on demand.
 *
 * @param masters the configured or discovered masters. There are none if they all follow dev nodes, or if
 * discovery was skipped for a feed that starts at genesis.
 */
function chooseStateMode(
  configured: ConfiguredOptions,
  masters: readonly string[],
  { log }: Runtime,
): ConfiguredOptions['stateMode'] {
  const hasNamedSource = configured.stateSyncEnodes.length > 0 || configured.rethDataPath !== undefined
  if (configured.join.length === 0 || masters.length > 0 || hasNamedSource) return configured.stateMode

  if (syncsFromNode(configured)) log.info('state sync is off: no master has a node that it could use')
  return syncsFromReplicas(configured) ? 'from-replicas' : 'on-demand'
}

/**
 * Decides whether to discover snapshots through gossip.
 *
 * A replica with `--snapshots` does so if that option lists `gossip`. If it has no genesis, it does so in any
 * case, as a fallback for the listed locations.
 *
 * A replica without `--snapshots` does so if `--state` is `from-replicas` and `--state-from` is not set. The
 * exception is one with `--serve index`, which stores no state.
 */
async function shouldDiscoverSnapshots(
  configured: ConfiguredOptions,
  { member, untilMs }: { readonly member: Member; readonly untilMs: number },
  runtime: Runtime,
): Promise<boolean> {
  const { snapshots, stateFrom, stateMode } = configured
  const isRequested =
    snapshots.includes(GOSSIP_LOCATION) || (snapshots.length > 0 && configured.genesisPath === undefined)
  const isDefault = snapshots.length === 0 && stateFrom.length === 0 && stateMode === 'from-replicas'
  const mayUseSnapshot = isRequested || (isDefault && configured.serve !== 'index')
  if (!mayUseSnapshot) return false

  await waitForMembers({ member, untilMs }, runtime)
  if (isRequested || configured.genesisPath === undefined) return true

  // Without `--snapshots`, a replica with a genesis can build its state from the feed. A snapshot only
  // shortens its first start, and costs a thread, so use one only if a member offers it now.
  return snapshotServers(member.membership).length > 0
}

/** Waits until the other members' records have arrived, or until `untilMs`. */
async function waitForMembers(
  { member, untilMs }: { readonly member: Member; readonly untilMs: number },
  { clock, scope }: Runtime,
): Promise<void> {
  while (!member.isSynced() && clock.nowMs() < untilMs) await clock.sleep(POLL_INTERVAL_MS, scope.signal)
}

/**
 * Returns the options with discovered values in place of unset ones. Waits for a master's announcement, unless the
 * configured options suffice.
 */
async function fillOptions(
  configured: ConfiguredOptions,
  { member, cache }: { readonly member: Member; readonly cache: MemberCache },
  runtime: Runtime,
): Promise<DiscoverableOptions> {
  const { feed, genesisPath, masters } = configured
  const asConfigured = { feed, chain: configured.chain, genesisPath, masters }
  const hasStateSource = genesisPath !== undefined || masters.length > 0
  if (configured.join.length === 0 || (feed !== undefined && hasStateSource)) return asConfigured

  const untilMs = runtime.clock.nowMs() + DISCOVERY_TIMEOUT_MS
  const chain = await waitFor(
    'a master that announces a feed reachable from this machine (or pass --feed and --masters)',
    runtime,
    () => pollChain(configured, { member, cached: cache.previous.chain, untilMs }, runtime),
  )
  if (chain === 'unknown') return asConfigured
  cache.update({ chain })

  const { dataPath } = configured
  const filled = {
    feed: feed ?? chain.feed,
    chain: configured.chain ?? String(chain.chainId),
    genesisPath:
      genesisPath ??
      (chain.genesis && (await downloadGenesis({ dataPath, hash: chain.genesis }, member, runtime))),
    masters: masters.length > 0 ? masters : chain.masters,
  }
  runtime.log.info('discovered options through gossip', filled)
  return filled
}

/**
 * Returns the chain configuration that the masters announce, or after `untilMs` the one that an earlier run
 * cached.
 *
 * @returns undefined to keep waiting, or `unknown` to start with the configured options alone
 * @throws Fault handshake/* if all members in `--join` reject this replica
 */
function pollChain(
  configured: ConfiguredOptions,
  {
    member,
    cached,
    untilMs,
  }: { readonly member: Member; readonly cached: CachedGossip['chain']; readonly untilMs: number },
  { clock, log }: Runtime,
): CachedGossip['chain'] | 'unknown' {
  const rejection = member.rejection()
  if (rejection !== undefined) throw rejection

  const { feed } = configured
  const announced = discoverChain(member.membership, cached?.feed)
  const canUseAnnounced = announced !== undefined && (feed ?? announced.feed) !== undefined
  if (canUseAnnounced) return { ...announced, masters: mastersOf(member) }

  // Wait until the timeout, and beyond it if no feed address is configured or cached.
  const hasFeedAddress = (feed ?? cached?.feed) !== undefined
  if (clock.nowMs() < untilMs || !hasFeedAddress) return undefined

  // Also keep waiting if the replica needs a master and has none cached. If it started without one, it would never
  // fetch the blocks or the state that it lacks.
  const needsMaster = wantsBackfill(configured) || configured.stateMode !== 'from-replicas'
  if (needsMaster && cached === undefined) return undefined

  log.warn('no master found through gossip; using the configured and cached options until the next restart')
  return cached ?? 'unknown'
}

/**
 * Fetches the genesis from another member into the data directory, unless it is already there, and returns
 * its path.
 */
export async function downloadGenesis(
  { dataPath, hash }: { readonly dataPath: string; readonly hash: string },
  member: Member,
  runtime: Runtime,
): Promise<string> {
  const path = joinPath(dataPath, GENESIS_FILE)
  if (existsSync(path) && genesisHashOf(readFileSync(path, 'utf8')) === hash) return path

  const text = await waitFor('a member that serves the genesis (or pass --genesis)', runtime, () =>
    fetchGenesis(discoverChain(member.membership)?.genesis ?? hash, member.taskDeps),
  )
  await createDisk(dataPath, floorOf('metadata')).replace(GENESIS_FILE, utf8(text))
  return path
}

/**
 * Returns the link addresses of the masters, preferring live ones. Masters of dev nodes are excluded: a dev
 * node can change its state without a block, so a replica must not store that state.
 */
function mastersOf({ membership }: Member): string[] {
  const masters = membership.members().filter(({ record }) => record.role === 'master' && !record.isDevNode)
  const alive = masters.filter(({ health }) => health === 'alive')
  return linksOf(alive.length > 0 ? alive : masters, membership)
}

/** Polls until `poll` returns a value, and logs `what` it is waiting for once that takes long. */
async function waitFor<T>(
  what: string,
  { clock, log, scope }: Runtime,
  poll: () => T | undefined | Promise<T | undefined>,
): Promise<T> {
  const problemLog = createProblemLog(log, {
    message: 'waiting for gossip discovery',
    resolved: 'gossip discovery completed',
  })

  const sinceMs = clock.nowMs()
  for (;;) {
    const value = await poll()
    if (value !== undefined) {
      problemLog.resolved()
      return value
    }

    if (clock.nowMs() - sinceMs > DISCOVERY_TIMEOUT_MS) problemLog.report({ for: what })
    await clock.sleep(POLL_INTERVAL_MS, scope.signal)
  }
}

/**
 * Returns a function that derives the health report from the worker threads' metrics, which are up to a
 * second old. The load is in calls per second.
 */
function createHealthReporter({ clock, meter }: Runtime): () => HealthReport {
  let last = { atMs: clock.nowMs(), calls: 0, load: 0 }
  return () => {
    const atMs = clock.nowMs()
    const calls = meter.threadTotal('drover_replica_calls_total') ?? 0
    const seconds = (atMs - last.atMs) / 1_000
    if (seconds >= 1) last = { atMs, calls, load: Math.round((calls - last.calls) / seconds) }

    return {
      head: meter.threadTotal('drover_replica_head_block'),
      generation: meter.threadTotal('drover_replica_generation'),
      load: last.load,
    }
  }
}
