/**
 * Runs a replica (`src/replica/replica.ts`): validates the options, opens its ports, joins the cluster, and starts its
 * threads (`replica-threads.ts`). This code is the replica's *main thread*. That is the main thread of the process, or
 * in a gateway's process a worker thread (`local-replica.ts`).
 */
import { type GenesisSettings, readChainConfig } from '#service/runtime/genesis-file.ts'
import { urlOf } from '#base/lib/url-format.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { configText } from '#ethereum/chain/fork/later-forks.ts'
import { resolveChainId, feedOpener, type FeedSettings } from '#service/runtime/feed.ts'
import { reportAddonCrash } from '#service/runtime/addon-crash.ts'
import { createRuntime, type Runtime } from '#service/runtime/runtime.ts'
import { resolveId } from '#service/runtime/datadir/member-id.ts'
import { ownRelease } from '#service/runtime/release.ts'
import { runService } from '#service/runtime/lifecycle/service.ts'
import { checkLinkAddress } from '#service/runtime/members.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { joinAsReplica } from '#service/gossip/replica.ts'
import { listenForDrain } from './drain-request.ts'
import { type ReplicaInvocation, type ReplicaUrls, resolveInvocation, STOP_MS } from './invocation.ts'
import { connectToMasters, startMissingStateFetcher } from './missing-state.ts'
import { Confirmer } from '#replica/rpc/portable/confirmer.ts'
import { ON_DEMAND_OPTIONS } from './on-demand.ts'
import { recallRetention } from '#service/retention/retention.ts'
import { startReplicaThreads } from './replica-threads.ts'
import type { RpcPartsOptions } from './rpc-parts.ts'
import { isStateSyncEnabled } from './synced-state.ts'
import { serveReports } from '#service/reports.ts'
import { preparePort } from '#service/runtime/ports/port.ts'
import { Fault } from '#base/lib/fault.ts'
import { type RoleThreads, RpcThreads } from '#service/serving/rpc-threads.ts'
import { SharedPorts } from '#service/serving/shared-ports.ts'
import { reduceGcFrequency, createProcessMemory } from '#base/io/node/memory/memory.ts'
import { readShared, SHARED_MEMORY_BYTES, shareMemory } from '#base/io/node/memory/shared.ts'
import { lowerPriority, V8_HELPERS } from '#base/io/node/thread/priority.ts'
import { sampleIntervalMs } from '#base/io/memory-guard.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import { locationKind } from '#service/options/roles/snapshot.ts'
import { lockLocalChunks, usesSnapshots } from '#service/snapshot/locations.ts'
import { GOSSIP_LOCATION } from '#cluster/snapshot/options.ts'
import { createSharedStatus, describeReplica, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { clientVersionOf } from '#ethereum/rpc/dialect/geth-version.ts'
import type { replicaCommandOptions } from '#service/options/roles/replica.ts'
import type { Invocation } from '#service/cluster-file/machine.ts'
import { type DamageAlarm, exitOnDamage, reportDamage } from '#service/repair/damage-alarm.ts'
import { convertStores } from '#service/repair/convert-stores.ts'
import { startRepair } from '#service/repair/repair.ts'
import { Channel } from '#base/io/channel.ts'
import { createProcessMailbox } from '#base/io/node/process/mailbox.ts'
import { type JobReporterMethods, recordJob } from '#service/runtime/telemetry/failing-jobs.ts'

/**
 * Nice value of V8's helper threads. JIT compilation and GC marking can wait a few milliseconds; blocks and
 * requests cannot.
 */
const HELPERS_NICE = 10

/** A replica whose options are valid. Its steps are called in order, and it stops with the runtime's scope. */
export interface Replica {
  readonly runtime: Runtime
  /** @throws Fault net/port-in-use, net/listen-failed */
  openPorts(): Promise<OpenReplica>
}

interface OpenReplica {
  readonly urls: ReplicaUrls
  /**
   * Joins the cluster and starts the threads, which may take long. Resolves with a function that stops accepting
   * requests, from gateways at once and from other callers after `noticeMs`, and finishes the open ones.
   */
  start(rpcThreads: RoleThreads, damageAlarm?: DamageAlarm): Promise<(noticeMs: number) => Promise<void>>
}

/** Runs a replica until the process is stopped. */
export async function runReplica(invocation: Invocation<typeof replicaCommandOptions>): Promise<void> {
  const resolved = resolveInvocation(invocation)
  const { values } = resolved
  const { runtime, openPorts } = await prepareReplica(resolved)
  const { log, scope } = runtime

  // The supervisor, `drover run`, sends the outcomes of this machine's scheduled snapshot jobs. Record them,
  // because the replica reports them in its status.
  if (process.connected)
    new Channel<JobReporterMethods>(createProcessMailbox(process)).serve({
      recordJob: (result) => recordJob(...result),
    })

  const start = async () => {
    exitOnDamage()
    const replica = await openPorts()
    const threads = new RpcThreads({ ...values, roles: ['replica'] }, runtime)
    const drain = await replica.start(threads.forRole('replica'))

    const drainAndStop = async (): Promise<void> => {
      await drain(values.drainNoticeMs)
      // Ignore an error here, because `runService` reports it.
      void scope.close().catch(() => {})
    }
    listenForDrain(values.dataPath, drainAndStop, log)
    return { ...replica.urls }
  }

  await runService(runtime, start, { stopMs: STOP_MS })
}

/** Creates a replica's runtime, and validates its options. @throws Fault options/* */
export async function prepareReplica({
  values: given,
  origins,
  cluster,
  isTemporary,
}: ReplicaInvocation): Promise<Replica> {
  // With `--serve none`, the replica stores everything as usual, but gateways do not route to it.
  const isUnlisted = given.serve === 'none'
  const id = await resolveId('replica', given)
  const configured = { ...given, serve: isUnlisted ? 'all' : given.serve, id }

  const sharedStatus = new SharedArrayBuffer(SHARED_STATUS_BYTES)
  const status = createSharedStatus(sharedStatus)
  const runtime = createRuntime(id, configured)
  const { log, scope } = runtime
  const values = { ...configured, ...recallRetention(configured, origins, log) }
  if (isTemporary) log.info('using a temporary directory', { path: values.dataPath })

  // Validate the options now. With `--join`, gossip may supply the feed, so the checks that need it must wait.
  const join = prepareJoin(values, runtime)
  const usesGossip = values.join.length > 0
  const validated = usesGossip ? undefined : validateOptions(values)
  if (validated === undefined) readChainConfig(values)
  for (const address of values.stateFrom) checkLinkAddress(address, '--state-from')
  for (const address of values.masters) checkLinkAddress(address, '--masters')
  for (const location of values.snapshots) {
    if (location !== GOSSIP_LOCATION || !usesGossip) locationKind(location)
  }
  const openPort = preparePort(
    { kind: 'link', name: values.id, services: ['link', 'state'] },
    values,
    runtime,
  )

  const ports = new SharedPorts(runtime.clock)
  let draining = false

  const openPorts = async (): Promise<OpenReplica> => {
    scope.defer(() => ports.close())
    const httpPort = await ports.listen({ kind: 'replica', host: values.host, port: values.port }, values)
    const port = await openPort()

    const describe = () => ({
      ...describeReplica(status, { draining }),
      head: runtime.meter.threadTotal('drover_replica_head_block'),
    })
    port.reportParts.push(reportAddonCrash(runtime))
    await serveReports(port, { name: values.id, role: 'replica', describe, cluster, disk: values }, runtime)

    return {
      urls: { address: port.address, http: urlOf({ host: values.host, port: httpPort }) },
      start: (rpcThreads, damageAlarm) =>
        start({ internalPort: port, ports, httpPort, rpcThreads, damageAlarm }),
    }
  }

  const start = async (serving: RpcPartsOptions): ReturnType<OpenReplica['start']> => {
    // Join the cluster, which supplies the options that were left unset.
    const { options, found, isOnDemand, watchStatePeers } = await joinAsReplica(
      { ...values, isUnlisted, isTemporary },
      { join, port: serving.internalPort, sharedStatus },
      runtime,
    )
    const replica = {
      ...(validated ?? validateOptions({ ...values, ...options })),
      ...(isOnDemand && ON_DEMAND_OPTIONS),
      found: found?.(),
    }
    if (given.stateMode === 'on-demand' && replica.genesisPath !== undefined && !isOnDemand)
      log.warn(
        'the feed starts at genesis, so --state on-demand has no effect with --datadir: keeping the full state',
      )

    // Prepare the data directory before any thread opens it. Lock the directory of snapshot chunks if the
    // replica uses snapshots or has done so before, and set damaged stores aside.
    const needsChunks =
      replica.snapshots.length > 0 || replica.found?.snapshots || replica.basePath || usesSnapshots(replica)
    if (needsChunks) lockLocalChunks(replica, scope)
    await convertStores(replica, log, scope.signal)
    startRepair(replica, { ...runtime, status, onDamage: reportDamage })

    const { memory, processMemory } = startMemorySampling(values.memoryMaxBytes, runtime)

    const masters = (): readonly string[] => found?.().masters ?? replica.masters
    const connect = (address: string) => connectToMasters(replica, runtime, () => [address])
    const hasNoRules = (): boolean => status.conditions().includes('fork/no-rules')
    const missingState = startMissingStateFetcher(replica, runtime, { currentMasters: masters, status })
    // Fetch missing keys from complete replicas, with two exceptions. A replica with a trie verifies all of
    // its state, so it accepts only keys that come with a node's proofs. A replica without compute threads
    // has no thread on which a call could wait for a peer.
    const usesPeers = !replica.trie && replica.computeThreads !== 0
    if (missingState !== undefined && usesPeers) watchStatePeers(missingState.setPeers)

    // Start the threads. The `Confirmer` obtains from the masters the node's confirmations that they need to
    // serve portable calls.
    const threads = await startReplicaThreads(
      {
        ...serving,
        replica,
        clientVersion: clientVersionOf(ownRelease()),
        memory,
        sharedStatus,
        missingState,
        confirmer: new Confirmer({ masters, connect, hasNoRules, clock: runtime.clock, scope }),
      },
      runtime,
    )

    // Do this only after the threads have loaded, because changing a V8 flag invalidates the compile cache.
    reduceGcFrequency(processMemory)
    void lowerPriority(V8_HELPERS, HELPERS_NICE)

    return (noticeMs) => {
      draining = true
      return threads.drain(noticeMs)
    }
  }

  return { runtime, openPorts }
}

/**
 * Samples the process's memory usage until the scope closes. Returns the sampler, and the shared buffer from which the
 * other threads read the latest sample.
 */
function startMemorySampling(maxBytes: number | undefined, { clock, scope }: Runtime) {
  const memory = new SharedArrayBuffer(SHARED_MEMORY_BYTES)
  const processMemory = createProcessMemory({ maxBytes })
  shareMemory(processMemory, memory)

  scope.spawn('sample memory', async (signal) => {
    for (;;) {
      await waitForTick(clock, sampleIntervalMs(readShared(memory)), signal)
      shareMemory(processMemory, memory)
    }
  })
  return { memory, processMemory }
}

/**
 * Validates the options on the main thread, so that a wrong file or feed is reported in one clear line and
 * not as a thread failure.
 *
 * @throws Fault options/*
 */
function validateOptions<V extends ReplicaOptions & StateSyncOptions & FeedSettings>(
  values: V,
): V & GenesisSettings & { readonly feed: string } {
  const { feed } = values
  if (feed === undefined)
    throw new Fault(
      'options/missing',
      '--feed is required: set it with --feed ADDRESS, DROVER_FEED or the cluster file, or find it with --join',
    )

  const config = readChainConfig(values)
  const chainId = config?.chainId ?? resolveChainId({ ...values, feed })

  // These two calls are made only because they throw for invalid options.
  feedOpener(feed, values, { chainId, mayCreate: false, role: 'replica' })
  isStateSyncEnabled(values)

  return { ...values, feed, genesisConfig: config && configText(config.json) }
}
