/** Runs the process of a gateway, which may also run a replica (docs/reference/gateway-processes.md). */
import { createRuntime, type Runtime } from '#service/runtime/runtime.ts'
import { exportSaturation } from '#service/runtime/telemetry/saturation.ts'
import { serveReports } from '#service/reports.ts'
import { preparePort, type ProcessPort } from '#service/runtime/ports/port.ts'
import { runService } from '#service/runtime/lifecycle/service.ts'
import { openDirectory } from '#service/runtime/members.ts'
import { followDirectory, publishTrends, warnOfOtherGateways } from '#service/gossip/gateway.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { checkForwardLists } from '#gateway/calls/policy.ts'
import { checkRpcPrefix } from '#gateway/auth/caller.ts'
import { parseCorsOrigins } from '#ethereum/rpc/server/cors.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { type MaxLag, MAX_LAG_FORMS, parseMaxLag } from '#gateway/group/freshness.ts'
import type { ReportPart } from '#cluster/status/reports/member-report.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { splitThread } from '#base/io/net/transport.ts'
import { drainGateway } from './drain.ts'
import { commandOptions, type GatewayValues } from '#service/options/roles/gateway.ts'
import { MainThread, type MainThreadDeps } from './main-thread.ts'
import { processOptionsOf } from './process-options.ts'
import { type GatewayMain, startGatewayMain } from '#gateway/main.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { createProcessMemory, reduceGcFrequency } from '#base/io/node/memory/memory.ts'
import { lowerPriority, POOL } from '#base/io/node/thread/priority.ts'
import { openScope } from '#base/lib/scope.ts'
import { type ReplicaInvocation, STOP_MS } from '#service/replica/invocation.ts'
import { LocalReplica } from '#service/replica/local-replica.ts'
import { RpcThreads } from '#service/serving/rpc-threads.ts'
import {
  checkGroupAddress,
  generateGatewayId,
  openDurableHead,
  openGroupConfig,
} from '#service/control/gateway-group.ts'
import { checkMethodLists } from '#gateway/forward/prefer-node.ts'
import type { Invocation } from '#service/cluster-file/machine.ts'

/** Nice value of the thread pool, so that compressing large responses does not take CPU time from cheap reads. */
const COMPRESSION_NICE = 10

/**
 * Runs a gateway until the process is stopped.
 *
 * @param opened the internal port, if an embedded member of the control store has opened it already
 * @param replica the options of the replica to run in this process, if any
 */
export async function runGateway(
  { values: given, origins, cluster }: Invocation<typeof commandOptions>,
  { opened, replica }: { readonly opened?: ProcessPort; readonly replica: ReplicaInvocation | undefined },
): Promise<void> {
  const values = {
    ...given,
    ...processOptionsOf(given, replica?.values),
    id: given.id ?? (await generateGatewayId(given)),
    maxLag: readMaxLag(given.maxLagText),
    listSource: cluster && { path: cluster.file.path, machine: cluster.machine?.name, origins },
  }

  // Validate the options before anything starts. Each of these calls throws for an invalid one.
  checkForwardLists(values)
  checkMethodLists(values)
  parseCorsOrigins(values)
  checkRpcPrefix(values)

  const runtime = createRuntime(values.id, values)
  const { log, clock } = runtime
  checkGroupAddress(values)

  const addressed = { ...values, listen: opened?.address ?? values.listen ?? '127.0.0.1:0' }
  const join = prepareJoin(addressed, runtime)
  const openPort = opened
    ? async () => opened
    : preparePort({ kind: 'group', name: values.id, services: ['head-switch'] }, addressed, runtime)

  // Discover replicas and masters through gossip if `--join` is set, or if this gateway is a seed. A seed is
  // a gateway without `--replicas` that has a fixed internal address, which the other members can name in
  // their `--join`.
  const isSeed = values.replicas.length === 0 && (opened ?? values.listen) !== undefined
  const discovers = values.join.length > 0 || isSeed

  let started: MainThread | undefined
  let local: ReturnType<typeof startLocalReplica> | undefined
  const start = async (): Promise<Readonly<Record<string, unknown>>> => {
    // Start the threads first, because they take longest.
    const threads = new RpcThreads(
      { ...values, roles: replica ? ['gateway', 'replica'] : ['gateway'] },
      runtime,
    )
    local = replica && startLocalReplica({ replica, values }, threads, runtime)
    const port = await openPort()

    const describe = () => ({
      ...describeGateway(started?.status(), values),
      consumers: started?.nodeConsumers(),
    })
    const collectReports = await serveReports(
      port,
      { name: values.id, role: 'gateway', describe, cluster },
      runtime,
    )

    const member = await join(port, { name: values.id, role: 'gateway' }, () => {
      const status = started?.status()
      return { head: status?.head?.number, load: status?.requestsPerSecond }
    })
    if ((values as { control?: string }).control === undefined) warnOfOtherGateways(member, values.id, log)

    // Build the directory of replicas and masters from the options and from gossip.
    const discovered = discovers ? followDirectory(member, () => started?.status()) : undefined
    const directory = openDirectory(values, discovered)
    const members = { directory, usesGossip: discovers }

    const head = await startHead(values, { ...members, port }, runtime)
    const replicaError = () => local?.error()
    const serving = new MainThread(
      values,
      { ...members, threads: threads.forRole('gateway'), head, collectReports, replicaError },
      runtime,
    )
    const urls = await serving.start()
    await head.joined
    started = serving

    exportSaturation('gateway', { gateway: threads.count }, runtime)
    publishTrends(member, () => serving.takeUsageSamples(), runtime)

    // Changing a V8 flag invalidates the compile cache, so leave that to a replica, whose threads load later.
    if (replica === undefined) reduceGcFrequency(createProcessMemory({ maxBytes: values.memoryMaxBytes }))
    await lowerPriority(POOL, COMPRESSION_NICE)

    log.info('JSON-RPC server started', urls)
    return { ...urls, address: port.address, replica: await local?.replica.opened }
  }

  // The gateway drains first, because its requests need the replica.
  const drain = async (reason: string): Promise<void> => {
    if (started !== undefined) await drainGateway(reason, values, { serving: started, clock, log })
    if (reason === 'SIGTERM') await local?.replica.drain()
  }
  await runService(runtime, start, { drain, ...(replica && { stopMs: STOP_MS }) })
}

/** Starts the part of the gateway that chooses the head, alone or in its gateway group. */
async function startHead(
  values: GatewayValues,
  { port, ...members }: Pick<MainThreadDeps, 'directory' | 'usesGossip'> & { readonly port: ProcessPort },
  runtime: Runtime,
): Promise<GatewayMain> {
  const { transport, peers, clock, random, log, meter, secret, scope } = runtime
  const sharing = await openGroupConfig(values, port, runtime)
  const durableHead = await openDurableHead(values, runtime)

  // Register the head's scope before the workers exist, so that it lasts while they finish their requests.
  const headScope = openScope('head')
  scope.spawn('serve the head', () => headScope.failed)
  scope.defer(() => headScope.close())

  return startGatewayMain(
    { ...values, secret, requestsQueuedMax: gatewayLimits.requestsQueuedMax.value },
    { ...members, sharing, durableHead, transport, peers, clock, random, log, meter },
    headScope,
  )
}

/** Starts the replica of this process. While it is down, `error` returns why, and the gateway has a condition. */
function startLocalReplica(
  { replica, values }: { readonly replica: ReplicaInvocation; readonly values: GatewayValues },
  threads: RpcThreads,
  runtime: Runtime,
) {
  const { log, meter } = runtime
  const conditions = createConditions(['gateway/replica-down'], {
    log,
    gauge: createGatewayMetrics(meter).condition,
  })
  let error: string | undefined
  const onState = (failure: unknown): void => {
    error = failure === undefined ? undefined : messageOf(failure)
    conditions.set('gateway/replica-down', error !== undefined, { error })
  }

  const invocation = { ...replica, values: { ...replica.values, memoryMaxBytes: values.memoryMaxBytes } }
  return { replica: new LocalReplica(invocation, { ...runtime, threads, onState }), error: () => error }
}

/**
 * Returns the gateway's part of the process's status report. It lists the voters of the gateway's group as
 * members, because gossip may not know them.
 */
function describeGateway(
  status: GatewayStatus | undefined,
  { control }: GatewayValues & { readonly control?: string },
): ReturnType<ReportPart> {
  const voters = control === undefined ? [] : (status?.group?.voterAddresses ?? [])
  return {
    gateway: status,
    conditions: status?.conditions ?? [],
    members: voters.map(({ id, address }) => ({
      name: id.slice(0, id.lastIndexOf('/')), // a voter's id is NAME/INCARNATION
      role: 'gateway',
      address: splitThread(address).address,
      hasLeft: false,
    })),
  }
}

/** Parses `--max-lag`, or returns undefined if it is not set. @throws Fault options/invalid */
function readMaxLag(text: string | undefined): MaxLag | undefined {
  if (text === undefined) return undefined

  const maxLag = parseMaxLag(text)
  if (maxLag !== undefined) return maxLag
  throw new Fault('options/invalid', `--max-lag must be ${MAX_LAG_FORMS}, not "${text}"`)
}
