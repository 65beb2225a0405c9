/**
 * Gossip integration of a replica: discovers whatever its options leave unset. That can be the feed, the
 * genesis, the masters, and the members that serve the full state or a snapshot.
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
import { createSharedStatus, hasWrongBase } from '#store/progress/shared-status.ts'
import type { HealthReport } from '#cluster/gossip/codec/facts.ts'
import { createPeerBroadcaster } from './discovered-peers.ts'
import type { Join } from './join.ts'
import type { CachedGossip, MemberCache } from './member-cache.ts'
import { offerSnapshots } from './snapshots.ts'

const POLL_INTERVAL_MS = 50
/**
 * After this time the wait is logged, and a replica with `--feed` or a cached feed address starts without an
 * announcement from a master.
 */
const DISCOVERY_TIMEOUT_MS = 10_000
/** Longest wait for the member records to be synced. */
const MEMBERSHIP_SYNC_TIMEOUT_MS = 3_000
const GENESIS_FILE = 'fetched-genesis.json'

type ConfiguredOptions = ReplicaOptions & StateSyncOptions & BackfillOptions & BaseOptions & GossipOptions
type DiscoverableOptions = Pick<ConfiguredOptions, 'feed' | 'chain' | 'genesisPath' | 'masters'>

export interface JoinedReplica {
  /** The replica's options, with discovered values in place of unset ones. */
  readonly options: DiscoverableOptions & Pick<ConfiguredOptions, 'stateMode'>
  readonly isOnDemand: boolean
  /** Undefined without `--join`. */
  readonly found: (() => DiscoveredPeers) | undefined
  /** Keeps reporting the replicas to ask for missing keys. There are none once this one is complete. */
  watchStatePeers(listener: (addresses: readonly string[]) => void): void
}

/**
 * Joins gossip as a replica, waits until the missing options have been discovered, and then keeps the
 * replica's readiness, state and snapshots announced. Without `--join` it only announces, and discovers nothing.
 *
 * @throws Fault handshake/* if all contacts reject this replica, and the Faults of `Join`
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
  const { membership } = member
  const discovers = configured.join.length > 0
  const untilMs = runtime.clock.nowMs() + MEMBERSHIP_SYNC_TIMEOUT_MS
  const filled = await fillOptions(configured, { member, cache: join.cache }, runtime)
  // The master of a dev node is never discovered as a source of state, and a feed from genesis needs none.
  const hasNamedSource = configured.stateSyncEnodes.length > 0 || configured.rethDataPath !== undefined
  const hasSource = !discovers || filled.masters.length > 0 || hasNamedSource
  if (syncsFromNode(configured) && !hasSource)
    runtime.log.info('state sync is off: no master has a node that it could use')
  const withoutNode = syncsFromReplicas(configured) ? 'from-replicas' : 'on-demand'
  const options = { ...filled, stateMode: hasSource ? configured.stateMode : withoutNode }
  const usesNode = syncsFromNode(options)
  const election = new StateElection()
  const isOnDemand = isOnDemandReplica({ ...configured, ...filled })
  member.announce({ isOnDemand: isOnDemand || undefined }) // a discovered genesis may have changed that
  if (discovers && isOnDemand) await waitForMembers({ member, untilMs }, runtime)
  const findsSnapshots =
    discovers &&
    !isOnDemand &&
    (await shouldDiscoverSnapshots({ ...configured, ...options }, { member, untilMs }, runtime))
  // Offering the file reads all of it, and a member that needs it has a master to ask.
  if (discovers && options.genesisPath !== undefined)
    member.offerGenesis(genesisTextReader(options.genesisPath))
  const findsState =
    discovers &&
    configured.serve !== 'index' &&
    configured.stateFrom.length === 0 &&
    syncsFromReplicas(configured) &&
    options.genesisPath === undefined
  let slot: readonly string[] = []
  const found = (): DiscoveredPeers => {
    const masters = configured.masters.length > 0 ? [] : mastersOf(member)
    const state = findsState
      ? { ...bestStateServers(membership), slot, isFollowing: election.isFollowing }
      : undefined
    return {
      masters: masters.length > 0 ? masters : options.masters,
      state,
      joinFrom: isOnDemand ? completeReplicas(membership) : bestStateServers(membership).servers,
      snapshots: findsSnapshots ? snapshotServers(membership) : undefined,
      replicas: member.isSynced() || runtime.clock.nowMs() >= untilMs ? otherReplicas(membership) : undefined,
    }
  }
  const broadcast = createPeerBroadcaster(runtime.scope)
  const sharedStatus = createSharedStatus(statusBuffer)
  const syncProgress = (): number =>
    runtime.meter.threadTotal('drover_replica_state_sync_progress_ratio') ?? 0
  const hasSyncer =
    !isOnDemand && (findsState || usesNode || configured.stateFrom.length > 0 || hasImported(configured))
  let syncedRatio = 0
  const neededProgress = (): number | undefined =>
    sharedStatus.isReady() && syncedRatio < 1 && !sharedStatus.baseProgress() ? syncedRatio : undefined
  member.watch(() => member.announce({ isStarting: sharedStatus.isReady() ? undefined : true }))
  if (discovers) member.watch(() => broadcast(found()))
  if (hasSyncer)
    member.watch(() => {
      syncedRatio = syncProgress()
      const rethPermille = sharedStatus.rethProgress()?.permille
      if (findsState && usesNode)
        election.update(membership, { progress: neededProgress(), rethPermille }, runtime.clock.nowMs())
      const state = syncedRatio === 1 ? 'full' : usesNode && !election.isFollowing ? 'syncing' : undefined
      member.announce({
        state: sharedStatus.conditions().includes('trie/mismatch') ? undefined : state,
        rethPermille: state === 'syncing' ? rethPermille : undefined,
      })
    })
  const syncClient = {
    progress: () => (usesNode && !election.isFollowing ? undefined : neededProgress()),
    setServers: (links: readonly string[]) => (slot = links),
  }
  if (findsState)
    runtime.scope.spawn('hold a state server slot', (signal) =>
      holdStateSlot(syncClient, member.taskDeps, signal),
    )
  const isWhole = (): boolean =>
    sharedStatus.isReady() && sharedStatus.baseProgress()?.permille === 1_000 && !hasWrongBase(sharedStatus)
  offerSnapshots({ repository: openLocalChunks(configured), isComplete: isWhole }, member, runtime)
  const hasGenesisState = (): boolean =>
    options.genesisPath !== undefined && !isOnDemand && !sharedStatus.baseProgress()
  const isComplete = (): boolean =>
    sharedStatus.isReady() &&
    configured.serve !== 'index' &&
    !hasWrongBase(sharedStatus) &&
    (syncedRatio === 1 || isWhole() || hasGenesisState())
  member.watch(() => member.announce({ isComplete: isComplete() || undefined }))
  const isJoining = (): boolean => discovers && !member.isSynced() && runtime.clock.nowMs() < untilMs
  // Without any source of state, a rollout must not wait for it.
  const canGetState = (): boolean => syncedRatio > 0 || isJoining() || completeReplicas(membership).length > 0
  if (hasSyncer) member.watch(() => sharedStatus.setAwaitsState(!isComplete() && canGetState()))
  const statePeers = (): readonly string[] =>
    syncedRatio === 1 || isWhole()
      ? []
      : [...configured.stateFrom, ...(discovers ? completeReplicas(membership) : [])]
  return {
    options,
    isOnDemand,
    found: discovers ? found : undefined,
    watchStatePeers: (listener) => member.watch(() => listener(statePeers())),
  }
}

/**
 * Decides whether to discover snapshots through gossip, which is also the fallback for `--snapshots`. Without that
 * option, a replica does not if another one selects the source of its state, or if it would not use a whole snapshot.
 */
async function shouldDiscoverSnapshots(
  configured: ConfiguredOptions,
  { member, untilMs }: { readonly member: Member; readonly untilMs: number },
  runtime: Runtime,
): Promise<boolean> {
  const { snapshots, stateFrom, stateMode, horizon } = configured
  const isRequested =
    snapshots.includes(GOSSIP_LOCATION) || (snapshots.length > 0 && configured.genesisPath === undefined)
  const isUnspecified = snapshots.length + stateFrom.length === 0 && stateMode === 'from-replicas'
  if (!isRequested && (!isUnspecified || horizon.kind === 'all' || configured.serve === 'index')) return false
  await waitForMembers({ member, untilMs }, runtime)
  // With a genesis, a snapshot is useful only at startup and costs a thread, so one must be available now.
  return isRequested || configured.genesisPath === undefined || snapshotServers(member.membership).length > 0
}

async function waitForMembers(
  { member, untilMs }: { readonly member: Member; readonly untilMs: number },
  { clock, scope }: Runtime,
): Promise<void> {
  while (!member.isSynced() && clock.nowMs() < untilMs) await clock.sleep(POLL_INTERVAL_MS, scope.signal)
}

async function fillOptions(
  configured: ConfiguredOptions,
  { member, cache }: { readonly member: Member; readonly cache: MemberCache },
  runtime: Runtime,
): Promise<DiscoverableOptions> {
  const { feed, genesisPath, masters } = configured
  const isEnough =
    configured.join.length === 0 || (feed !== undefined && (genesisPath !== undefined || masters.length > 0))
  // A replica that starts without a master never fetches missing state.
  const needsMaster = wantsBackfill(configured) || configured.stateMode !== 'from-replicas'
  const untilMs = runtime.clock.nowMs() + DISCOVERY_TIMEOUT_MS
  const poll = (): CachedGossip['chain'] | 'unknown' => {
    const rejection = member.rejection()
    if (rejection !== undefined) throw rejection
    const announced = discoverChain(member.membership, cache.previous.chain?.feed)
    if (announced !== undefined && (feed ?? announced.feed) !== undefined)
      return { ...announced, masters: mastersOf(member) }
    if (runtime.clock.nowMs() < untilMs || (feed ?? cache.previous.chain?.feed) === undefined)
      return undefined
    if (needsMaster && cache.previous.chain === undefined) return undefined
    runtime.log.warn(
      'no master found through gossip; using the configured and cached options until the next restart',
    )
    return cache.previous.chain ?? 'unknown'
  }
  const chain = isEnough
    ? 'unknown'
    : await waitFor(
        'a master that announces a feed reachable from this machine (or pass --feed and --masters)',
        runtime,
        poll,
      )
  if (chain === 'unknown') return { feed, chain: configured.chain, genesisPath, masters }
  cache.update({ chain })
  const filled = {
    feed: feed ?? chain.feed,
    chain: configured.chain ?? String(chain.chainId),
    genesisPath:
      genesisPath ??
      (chain.genesis && (await downloadGenesis({ ...configured, hash: chain.genesis }, member, runtime))),
    masters: masters.length > 0 ? masters : chain.masters,
  }
  runtime.log.info('discovered options through gossip', filled)
  return filled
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

async function waitFor<T>(
  what: string,
  { clock, log, scope }: Runtime,
  poll: () => T | undefined | Promise<T | undefined>,
): Promise<T> {
  const problemLog = createProblemLog(log, {
    message: 'waiting for gossip discovery',
    resolved: 'gossip discovery completed',
  })
  for (const sinceMs = clock.nowMs(); ; await clock.sleep(POLL_INTERVAL_MS, scope.signal)) {
    const value = await poll()
    if (value !== undefined) {
      problemLog.resolved()
      return value
    }
    if (clock.nowMs() - sinceMs > DISCOVERY_TIMEOUT_MS) problemLog.report({ for: what })
  }
}

/** Derives the health report from the worker threads' metrics, which are up to a second old. */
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
