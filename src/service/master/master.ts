/**
 * Runs a master (`src/master/master.ts`) as a process: opens its ports, connects it to its node and its feed,
 * and starts its threads. The main thread follows the node and publishes its blocks. An executor thread
 * verifies them, block threads prove those without rules, and two more threads may maintain a local store.
 */
import { retainedBytesOf } from '#base/io/memory-budget.ts'
import { configText } from '#ethereum/chain/fork/later-forks.ts'
import type { Invocation } from '#service/cluster-file/machine.ts'
import {
  createHeapMemory,
  createProcessMemory,
  joinMemories,
  limitHeapGrowth,
} from '#base/io/node/memory/memory.ts'
import { createUsageReader } from '#base/io/node/process/listener.ts'
import { redactUrl, urlOf } from '#base/lib/url-format.ts'
import { createAdminHandler } from '#master/admin-server.ts'
import { openFindingSets } from '#master/forwarding/stored-findings.ts'
import type { FindingSets } from '#cluster/link/findings/sync.ts'
import { ADMIN_BODY_BYTES_MAX } from '#master/limits.ts'
import { createMaster, type Master } from '#master/master.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { liveMasterOptions } from '#master/options.ts'
import { createPendingSource } from '#master/pending/source.ts'
import { describeMaster } from '#master/report.ts'
import { requireSecretUnlessLocal } from '#cluster/net/listen.ts'
import type { masterCommandOptions } from '#service/options/roles/master.ts'
import { locationKind } from '#service/options/roles/snapshot.ts'
import { resolveClientId } from '#service/runtime/client-address.ts'
import { readExpectedChain } from '#service/runtime/expected-chain.ts'
import { readGenesisBlock } from '#service/runtime/genesis-file.ts'
import { resolveId } from '#service/runtime/datadir/member-id.ts'
import { checkLinkAddress } from '#service/runtime/members.ts'
import { preparePort } from '#service/runtime/ports/port.ts'
import { loadCrashRecord, reportAddonCrash } from '#service/runtime/addon-crash.ts'
import { createRuntime } from '#service/runtime/runtime.ts'
import { exportSaturation } from '#service/runtime/telemetry/saturation.ts'
import { runService } from '#service/runtime/lifecycle/service.ts'
import { openSpools } from '#service/runtime/datadir/spools.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { createMasterMember } from '#service/gossip/master.ts'
import { followOptions } from '#service/live-options.ts'
import { serveReports } from '#service/reports.ts'
import { storeLimits } from '#store/lmdb/limits.ts'
import { blockThreadCount } from './block-threads.ts'
import { followerOptions, masterFeedOpener, openSources, startExecutor } from './follower-deps.ts'
import type { PortableMode } from '#master/listing/policy.ts'
import { readKnownChains } from './known-chains.ts'
import { createLocalStoreHost } from './local-store.ts'
import { connectClient, connectForForwarding } from './node-connections.ts'

/** Shutdown timeout. Most of it is for flushing a local store to disk, without which a reboot loses it. */
const STOP_MS = storeLimits.closeTimeoutMs.value + 6_000

/** Runs a master until the process is stopped. */
export async function runMaster({
  values: given,
  origins,
  cluster,
}: Invocation<typeof masterCommandOptions>): Promise<void> {
  const values = { ...given, id: await resolveId('master', given) }
  loadCrashRecord(values.dataPath)
  const runtime = createRuntime(values.id, values)
  const { log, clock, random, transport, secret, scope } = runtime

  // Validate the options before anything is opened, so that a mistake is reported in one plain line.
  const genesis = values.genesisPath === undefined ? undefined : readGenesisBlock(values.genesisPath)
  const expected = readExpectedChain(values)
  for (const address of values.stateFrom) checkLinkAddress(address, '--state-from')
  for (const location of values.snapshots) locationKind(location)
  const openLog = masterFeedOpener(values, runtime)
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
    exportSaturation('master', { executor: 1, blocks: blockThreadCount() }, runtime)
    const node = connectClient(values, metrics, runtime)
    const { client, heavy, engine, subscribe } = node

    // Serve status reports and the admin port first, so that both respond while the master is still starting.
    let started: Master | undefined
    let findings: FindingSets | undefined
    const readClientUsage = createUsageReader(values.clientUrl)
    const describe = () => ({
      ...describeMaster(started),
      clientId: resolveClientId(values),
      // Omit the resource usage of a dev node, because its tiny chain makes the figures unrepresentative.
      clientCounters: started?.statusSource.now()?.isDevNode === false ? readClientUsage() : undefined,
    })
    port.reportParts.push(reportAddonCrash(runtime))
    await serveReports(port, { name: values.id, role: 'master', describe, cluster, disk: values }, runtime)

    requireSecretUnlessLocal(`${values.host}:${values.port}`, secret, 'master')
    const adminHandler = createAdminHandler(secret, {
      random,
      renderMetrics: () => runtime.meter.render(),
      maintenance: () => started?.maintenance,
      findings: () => findings,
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

    // With a cluster file, follow its changes to the options that apply without a restart.
    const source = cluster && { path: cluster.file.path, machine: cluster.machine?.name, origins }
    const liveOptions = source
      ? await followOptions({ role: 'master', table: liveMasterOptions, given: values }, source, runtime)
      : () => values

    // Assemble the master from its executor, its sources of state and its feed.
    const { executor, executorFailed } = await startExecutor(values, runtime)
    const local = localHost && { host: localHost, waitMs: values.stateWaitMs }
    const { folder, identifyChain } = await openSources(
      values,
      { node, genesis, expected, local, findStateServers: member.findStateServers },
      runtime,
    )
    const master = createMaster(followerOptions(values), {
      executor,
      executorFailed,
      folder,
      identifyChain,
      client,
      engine,
      openLog,
      portable: { mode: () => liveOptions().portableCalls as PortableMode, knownChains: readKnownChains() },
      clock,
      random,
      log,
      metrics,
    })
    started = master
    findings = await openFindingSets({ disk: folder, clock, log, scope })

    // Serve gateways with forwarded calls, subscriptions and pending transactions.
    const pending = createPendingSource(node.listenForPending(), { clock, random, metrics }, (task) =>
      scope.spawn('receive pending transactions', task),
    )

    const memory = joinMemories(createHeapMemory(), createProcessMemory({ maxBytes: undefined }))
    drainLink = master.serveGateways(
      { id: values.id, link: port, secret, forwardedCallsMax: values.forwardedCallsMax },
      {
        client,
        pool: connectForForwarding(values, metrics, runtime),
        spools: openSpools(values),
        budget: { retainedBytesMax: retainedBytesOf(memory.read()) },
        transport,
        pending,
        subscribe,
        findings,
      },
      scope,
    )

    scope.spawn('run gossip member', (signal) => member.run(port, master.statusSource, signal))

    // `heavy` is a second connection to the node, which keeps large responses from blocking other calls.
    if (heavy !== undefined) scope.spawn('fetch witnesses', (signal) => heavy.run(() => {}, signal))
    scope.spawn('follow the node', (signal) => master.run(signal))

    // Do this last, because changing a V8 flag invalidates the compile cache.
    limitHeapGrowth()

    const url = urlOf(listener)
    log.info('master started', { client: redactUrl(values.clientUrl), http: url })
    return { http: url, address: port.address }
  }

  await runService(runtime, start, { drain: () => drainLink(), ...(localHost && { stopMs: STOP_MS }) })
}
