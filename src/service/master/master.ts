/**
 * Wires up a master process. The main thread follows the node, publishes to the feed and serves the
 * link. An executor thread executes and verifies blocks. Two more threads may keep a local store.
 */
import { randomBytes } from 'node:crypto'
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import { resolveClientId, clientHostOf, createSocketClient } from '#runtime/client-address.ts'
import { readExpectedChain } from '#runtime/expected-chain.ts'
import { readGenesisBlock } from '#runtime/genesis-file.ts'
import { configText } from '#chain/fork/later-forks.ts'
import {
  resolveCluster,
  type FeedOpener,
  feedOpener,
  type FeedSettings,
  resolveGeneration,
} from '#runtime/feed.ts'
import { createRuntime, type Runtime } from '#runtime/runtime.ts'
import { directoryKey, resolveId } from '#runtime/member-id.ts'
import { lockDirectory } from '#io/node/disk/directory-lock.ts'
import { floorOf } from '#io/storage/disk-floor.ts'
import { createThreadRoomCheck, limitHeapGrowth } from '#io/node/memory/memory.ts'
import { runService } from '#runtime/service.ts'
import { checkLinkAddress } from '#runtime/members.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { createMasterMember } from '#service/gossip/master.ts'
import { startThread } from '#runtime/worker.ts'
import { followOptions } from '#service/live-options.ts'
import { serveReports } from '#service/reports.ts'
import { preparePort } from '#runtime/port.ts'
import { requireSecretUnlessLocal } from '#net/listen.ts'
import { createPeerDialer } from '#devp2p/rlpx/dialer.ts'
import { KeccakStream } from '#wasm/keccak-stream.ts'
import { urlOf, redactUrl } from '#lib/url-format.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { createHttpClient } from '#io/node/http/client.ts'
import { jsonWebToken } from '#io/node/http/json-web-token.ts'
import { storeLimits } from '#store/lmdb/limits.ts'
import { createMailbox } from '#io/node/thread/mailbox.ts'
import { silent } from '#io/logger.ts'
import { createBestEffortCalls } from '#master/client/cancellable-calls.ts'
import { createResponsePacer } from '#master/client/response-pacer.ts'
import { createEngineClient, type EngineClient } from '#master/client/engine-client.ts'
import { createExecutionClient, type ExecutionClient } from '#master/client/client.ts'
import { FORWARDED_CALL_MS_MAX } from '#master/client-limits.ts'
import { createFollower, type Follower } from '#master/follower.ts'
import type { FollowerOptions } from '#master/session/session.ts'
import { startMasterLink } from '#master/forwarding/master-link.ts'
import { watchClient } from '#master/forwarding/watched-client.ts'
import { ACCESS_LIST_TIMEOUT_MS, ADMIN_BODY_BYTES_MAX } from '#master/limits.ts'
import { createExecutorClient } from '#master/execute/messages.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createAdminHandler } from '#master/admin-server.ts'
import { createClientSubscriptions } from '#master/pending/client-subscriptions.ts'
import { createPendingListener } from '#master/pending/listen.ts'
import { createPendingSource } from '#master/pending/source.ts'
import { HEARTBEAT_MS, liveMasterOptions, type MasterOptions } from '#master/options.ts'
import { identifyChain } from '#master/source/chain-source.ts'
import { createReplicaStateFetcher, createReplicaTrieReader } from '#master/source/proofs/replica-state.ts'
import { restoreMaster } from '#service/snapshot/master.ts'
import type { RepositoryOptions } from '#snapshot/options.ts'
import { locationKind } from '#options/roles/snapshot.ts'
import { createLocalStoreHost } from './local-store.ts'
import type { masterCommandOptions } from '#options/roles/master.ts'
import { previousTraceFormat } from './previous-generation.ts'
import { ConnectionPool } from '#master/client/connection-pool.ts'
import { clearSpools, openSpools, openWitnessSpools } from '#runtime/spools.ts'
import { describeMaster } from '#master/report.ts'
import { createUsageReader } from '#io/node/process/listener.ts'
import { loadJwtSecret } from '#runtime/secret.ts'
import { openScope } from '#lib/scope.ts'
import { CHECKPOINT_FILE } from '#master/publish/checkpoint.ts'
import type { Invocation } from '#cluster-file/machine.ts'
import { WitnessPrefetcher } from '#master/source/witness-prefetcher.ts'
import { masterLimits } from '#master/limits.ts'
import { readOrDamaged } from '#io/storage/unreadable.ts'

/** Shutdown timeout. Most of it is for flushing a local store to disk, without which a reboot loses it. */
const STOP_MS = storeLimits.closeTimeoutMs.value + 6_000

/** Runs a master until the process is stopped. */
export async function runMaster({
  values: given,
  origins,
  cluster,
}: Invocation<typeof masterCommandOptions>): Promise<void> {
  const values = { ...given, id: await resolveId('master', given) }
  const runtime = createRuntime(values.id, values)
  const { log, clock, random, transport, secret, scope } = runtime
  const genesis = values.genesisPath === undefined ? undefined : readGenesisBlock(values.genesisPath)
  const expected = readExpectedChain(values)
  let openLog: FeedOpener | undefined
  const openerFor = (chainId: bigint): FeedOpener =>
    feedOpener(values.feed, values, {
      chainId,
      mayCreate: true,
      role: 'master',
      peers: runtime.peers,
      warn: (message) => log.warn(message),
    })
  for (const address of values.stateFrom) checkLinkAddress(address, '--state-from')
  for (const location of values.snapshots) locationKind(location)
  openerFor(0n) // validates the feed options early; the chain ID may only be known from the node
  const join = prepareJoin(values, runtime)
  const openPort = preparePort(
    { kind: 'link', name: values.id, services: ['link', 'state'] },
    values,
    runtime,
  )
  const member = createMasterMember(values, join, runtime)
  let ownAddress = values.listen
  const genesisConfig = genesis && configText(genesis.config.json)
  const localHost = createLocalStoreHost(
    { ...values, genesisConfig },
    { member, ownAddress: () => ownAddress },
    runtime,
  )
  let drainLink = async (): Promise<void> => {}
  const start = async () => {
    const port = await openPort()
    ownAddress = port.localAddress
    const metrics = createMasterMetrics(runtime.meter)
    const { client, heavy, bestEffortCalls, engine, peer, listenForPending, subscribe } = connectClient(
      values,
      runtime,
    )
    const replicas = { ...values, secret, findStateServers: member.findStateServers }
    const fetchReplicaState = createReplicaStateFetcher(replicas, runtime, scope.signal)
    const readReplicaTrie = createReplicaTrieReader(replicas, runtime, scope.signal)
    let started: Follower | undefined
    const readClientUsage = createUsageReader(values.clientUrl)
    const describe = () => ({
      ...describeMaster(started),
      // What a dev node needs for a tiny chain says nothing about a real node.
      clientCounters: started?.statusSource.now()?.isDevNode === false ? readClientUsage() : undefined,
    })
    await serveReports(port, { name: values.id, role: 'master', describe, cluster, disk: values }, runtime)
    requireSecretUnlessLocal(`${values.host}:${values.port}`, secret, 'master')
    const adminHandler = createAdminHandler(secret, {
      random,
      renderMetrics: () => runtime.meter.render(),
      maintenance: () => started?.maintenance,
    })
    const listener = await runtime.listen(
      {
        kind: 'master',
        link: port.address,
        host: values.host,
        port: values.port,
        bodyBytesMax: ADMIN_BODY_BYTES_MAX,
      },
      adminHandler,
    )

    const channel = new MessageChannel()
    const executorScope = openScope('executor')
    scope.defer(() => executorScope.close())
    await startExecutorThread(values, channel.port2, { ...runtime, scope: executorScope })
    let isRestored = values.snapshots.length === 0
    scope.defer(() => channel.port1.close())
    const folder = createDisk(values.dataPath, floorOf('metadata'))
    scope.defer(lockDirectory(values.dataPath, { code: 'store/locked', what: "master's data" }))
    clearSpools(values)
    const spools = openWitnessSpools(values, masterLimits.prefetchedWitnessBytesMax.value)
    const chainDeps = {
      prefetcher: new WitnessPrefetcher({ client, heavy: heavy ?? client, spools, clock, log }),
      heavy: heavy ?? client,
      bestEffortCalls,
      engine,
      peer,
      fetchReplicaState,
      readReplicaTrie,
      genesis,
      expected,
      isMember: (await readOrDamaged(folder, CHECKPOINT_FILE)) !== undefined,
      local: localHost && { host: localHost, waitMs: values.stateWaitMs },
      trustRulesAt: values.trustRulesAt,
      clock,
      log,
    }
    const follower = createFollower(followerOptions(values), {
      client,
      engine,
      executor: createExecutorClient(createMailbox(channel.port1)),
      executorFailed: executorScope.failed,
      identifyChain: (signal) => identifyChain(client, chainDeps, signal),
      async openLog(chainId) {
        openLog ??= openerFor(chainId)
        if (!isRestored) await restoreMaster(values, openLog, runtime)
        isRestored = true
        return openLog()
      },
      folder,
      clock,
      random,
      log,
      metrics,
    })
    started = follower
    const pending = createPendingSource(listenForPending(), { clock, random, metrics }, (task) =>
      scope.spawn('receive pending transactions', task),
    )
    const source = cluster && { path: cluster.file.path, machine: cluster.machine?.name, origins }
    const live = source
      ? await followOptions({ role: 'master', table: liveMasterOptions, given: values }, source, runtime)
      : () => values
    drainLink = startMasterLink(
      { id: values.id, link: port, secret, forwardedCallsMax: values.forwardedCallsMax },
      {
        statusSource: follower.statusSource,
        client,
        ...connectForForwarding(values, runtime),
        spools: openSpools(values),
        transport,
        clock,
        random,
        log,
        metrics,
        pending,
        subscribe,
        allowsPortableCalls: () => live().portableCalls === 'on',
      },
      scope,
    )
    scope.spawn('run gossip member', (signal) => member.run(port, follower.statusSource, signal))
    if (heavy !== undefined) scope.spawn('fetch witnesses', (signal) => heavy.run(() => {}, signal))
    scope.spawn('follow the node', (signal) => follower.run(signal))
    limitHeapGrowth() // last, because a V8 flag invalidates the compile cache
    const url = urlOf(listener)
    log.info('master started', { client: redactUrl(values.clientUrl), http: url })
    return { http: url, address: port.address }
  }
  await runService(runtime, start, { drain: () => drainLink(), ...(localHost && { stopMs: STOP_MS }) })
}

/** Creates the connections through which a master calls its node, one for each kind of call. */
function connectClient(values: MasterOptions, { clock, random, log, scope }: Runtime) {
  const http = createHttpClient()
  scope.defer(() => http.close())
  const isHttp = values.clientUrl.startsWith('http')
  const clientDeps = { clock, random, http, webSocket: createSocketClient(), log }
  const clientUrls = { url: values.clientUrl }
  const sizeLimits = { responseBytesMax: values.responseBytesMax, hasRoom: createThreadRoomCheck() }
  const connect = (timeoutMs = values.clientTimeoutMs, to = log): ExecutionClient =>
    createExecutionClient({ ...clientUrls, timeoutMs, sizeLimits }, { ...clientDeps, log: to })
  const client = watchClient(connect(), clock)
  // Large responses get their own connection, so that they do not block other calls. HTTP does not need
  // one.
  const heavy = isHttp ? undefined : connect()
  const connectBestEffort = (): ExecutionClient => connect(ACCESS_LIST_TIMEOUT_MS, silent)
  const bestEffortCalls = createBestEffortCalls(connectBestEffort, { isPersistent: !isHttp, clock })
  const engine = openEngineClient(values, { http, clock })
  const listenForPending = () =>
    createPendingListener({ ...clientUrls, timeoutMs: values.clientTimeoutMs }, { ...clientDeps, client })
  const subscribe = createClientSubscriptions(
    { ...clientUrls, timeoutMs: values.clientTimeoutMs },
    clientDeps,
  )
  const dialer = createPeerDialer(randomBytes(32), () => new KeccakStream())
  const peer = { dialer, clientHost: clientHostOf(values.clientUrl) }
  return { client, heavy, bestEffortCalls, engine, peer, listenForPending, subscribe }
}

/** Creates the connections for forwarded calls. They share no queue or timeout with the master's own. */
function connectForForwarding(values: MasterOptions, { clock, scope }: Runtime) {
  const http = createHttpClient()
  scope.defer(() => http.close())
  const pool = new ConnectionPool(
    { url: values.clientUrl, timeoutMs: FORWARDED_CALL_MS_MAX, pacer: createResponsePacer(clock) },
    { clock, http, webSocket: createSocketClient() },
  )
  scope.defer(() => pool.close())
  return { pool }
}

function startExecutorThread(
  options: MasterOptions & RepositoryOptions,
  follower: MessagePort,
  { meter, scope }: Runtime,
) {
  const meterPort = meter.connectThread()
  return startThread(scope, {
    name: 'executor',
    entry: new URL('./workers/executor.ts', import.meta.url),
    data: { options, follower, meterPort },
    transfer: [follower, meterPort],
  })
}

function followerOptions(values: MasterOptions & FeedSettings): FollowerOptions {
  return {
    ...values,
    datadirKey: directoryKey(values.dataPath),
    cluster: resolveCluster(values),
    generation: resolveGeneration(values),
    traceFormat: previousTraceFormat(values.dataPath, resolveGeneration(values)),
    outlivesPipeline: true,
    heartbeatMs: HEARTBEAT_MS,
    clientId: resolveClientId(values),
    ...(values.peerClients && {
      peering: { clientHost: clientHostOf(values.clientUrl) },
    }),
  }
}

/**
 * Creates the Engine API client, or returns undefined without `--engine`. @throws Fault master/engine-secret
 */
function openEngineClient(
  values: Pick<MasterOptions, 'engineUrl' | 'engineJwtPath' | 'clientTimeoutMs'>,
  deps: Parameters<typeof createEngineClient>[1],
): EngineClient | undefined {
  const { engineUrl: url, engineJwtPath: path, clientTimeoutMs: timeoutMs } = values
  if (url === undefined) return undefined
  const secret = loadJwtSecret(path)
  const token = (issuedAtSeconds: number): string => jsonWebToken(secret, issuedAtSeconds)
  return createEngineClient({ url, token, timeoutMs }, deps)
}
