/** Wires up a gateway, which serves requests in this process or, with `--processes`, in worker processes. */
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
import { Fault } from '#base/lib/fault.ts'
import { type MaxLag, MAX_LAG_FORMS, parseMaxLag } from '#gateway/group/freshness.ts'
import type { ReportPart } from '#cluster/status/reports/member-report.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { splitThread } from '#base/io/net/transport.ts'
import { drainGateway } from './drain.ts'
import { commandOptions, type GatewayValues } from '#service/options/roles/gateway.ts'
import { openPorts } from './ports.ts'
import { startPrimary } from '#service/gateway/processes/primary.ts'
import { checkProcesses } from '#service/options/roles/gateway-workers.ts'
import { type ClusterAccess, type Serving, startGatewayIn } from './serving.ts'
import {
  checkGroupAddress,
  generateGatewayId,
  openDurableHead,
  openGroupConfig,
} from '#service/control/gateway-group.ts'
import { checkMethodLists } from '#gateway/forward/prefer-node.ts'
import type { Invocation } from '#service/cluster-file/machine.ts'

/**
 * Runs a gateway until the process is stopped.
 *
 * @param opened the internal port, if an embedded member of the control store has opened it already
 */
export async function runGateway(
  { values: given, origins, cluster }: Invocation<typeof commandOptions>,
  opened?: ProcessPort,
): Promise<void> {
  const values = {
    ...given,
    id: given.id ?? (await generateGatewayId(given)),
    maxLag: readMaxLag(given.maxLagText),
    listSource: cluster && { path: cluster.file.path, machine: cluster.machine?.name, origins },
  }

  // Validate the options before anything starts. Each of these calls throws for an invalid one.
  checkForwardLists(values)
  checkMethodLists(values)
  checkProcesses(values)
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

  let started: Serving | undefined
  const start = async (): Promise<Readonly<Record<string, unknown>>> => {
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

    const serve = values.processes === 1 ? serveAlone : startPrimary
    const serving = await serve(values, { members, port, collectReports }, runtime)
    started = serving

    exportSaturation('gateway', { gateway: values.processes }, runtime)
    publishTrends(member, () => serving.takeUsageSamples(), runtime)

    log.info('JSON-RPC server started', serving.urls)
    return { ...serving.urls, address: port.address }
  }

  await runService(runtime, start, {
    drain: async (reason) => started && drainGateway(reason, values, { serving: started, clock, log }),
  })
}

/** Serves requests in this process, without workers. */
async function serveAlone(
  values: GatewayValues,
  { members, port, collectReports }: ClusterAccess,
  runtime: Runtime,
): Promise<Serving> {
  const sharing = await openGroupConfig(values, port, runtime)
  const durableHead = await openDurableHead(values, 0, runtime)
  const { directory, usesGossip } = members
  const gateway = await startGatewayIn(runtime, values, { directory, usesGossip, sharing, durableHead })
  const { urls, listeners } = await openPorts(values, gateway, { ...runtime, collectReports })

  return {
    urls,
    listeners,
    status: () => gateway.status(),
    nodeConsumers: () => gateway.nodeConsumers(),
    takeUsageSamples: () => gateway.takeUsageSamples(),
    failReadiness: () => gateway.failReadiness(),
    answerWaiting: () => gateway.answerWaiting(),
  }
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
