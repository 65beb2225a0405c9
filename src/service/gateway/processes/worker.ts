/**
 * A worker of a gateway with `--processes`: a whole gateway that is a member of a gateway group, and gets its connections
 * and settings from its primary. It stops when the primary says so.
 */
import type { Socket } from 'node:net'
import { openDurableHead, openGroupConfig } from '#service/control/gateway-group.ts'
import type { ControlSettings } from '#service/control/open.ts'
import type { Access } from '#service/gateway/access.ts'
import { closeListeners } from '#service/gateway/drain.ts'
import { openPorts } from '#service/gateway/ports.ts'
import { startGatewayIn } from '#service/gateway/serving.ts'
import { openDivertedPort } from '#service/runtime/ports/port.ts'
import { threadAddress } from '#base/io/net/transport.ts'
import type { ServicePort } from '#cluster/net/listen.ts'
import { createRuntime, type Runtime } from '#service/runtime/runtime.ts'
import { Accounts } from '#gateway/auth/accounts.ts'
import { accessLimits } from '#gateway/auth/limits.ts'
import { SharedLimits } from '#gateway/auth/shared-limits.ts'
import type { GroupConfig, WorkerDeps } from '#gateway/deps.ts'
import { LEASE_DURATION_MS } from '#gateway/group/options.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import type { Totals } from '#gateway/status/totals.ts'
import { TransactionTracker } from '#gateway/transactions/tracker.ts'
import type { ServerCertificate } from '#base/io/net/http.ts'
import type { PortKind } from '#base/io/net/ports.ts'
import type { ConnectionSource } from '#base/io/node/http/server.ts'
import { collectAfterLoading } from '#base/io/node/memory/memory.ts'
import { createDirectory, type SettableDirectory } from '#cluster/link/directory.ts'
import { declareThreadMetrics } from '#base/telemetry/node/process-meter.ts'
import { standardSnapshot } from '#base/telemetry/node/prometheus.ts'
import type { Channel } from '#base/io/channel.ts'
import type { Choices, PrimaryMethods, WorkerMethods, WorkerSetup } from './protocol.ts'

/** A terminal or systemd signals all processes at once. The primary gets this long to notice its own signal. */
const SIGNAL_DELAY_MS = 200
const AUDIT_BATCH_MS = 10

type Writable<T> = { -readonly [Key in keyof T]: T[Key] }

export type PrimaryChannel = Channel<WorkerMethods, PrimaryMethods>

/**
 * Serves until the primary stops the worker, or until it has drained after a signal.
 *
 * @param signalled resolves when this process receives SIGINT or SIGTERM
 */
export async function runWorker(
  setup: WorkerSetup,
  primary: PrimaryChannel,
  signalled: Promise<void>,
): Promise<void> {
  const { values } = setup
  const incoming = receiveConnections(primary)
  const runtime = createRuntime(values.id, {
    ...values,
    httpWorker: { count: values.processes, source: incoming.source },
  })
  const { clock, meter } = runtime
  await using scope = runtime.scope
  const stopped = Promise.withResolvers<void>()
  const directory = createDirectory({ replica: [], master: [] })
  const choices: Writable<Choices> = {}
  const access = followSettings(setup, { primary, directory, choices }, runtime)
  let totals: Totals | undefined
  const worker: WorkerDeps = {
    ...shareState(setup, primary, runtime),
    chain: { get: () => choices.chain, propose: (chain) => primary.notify('propose', { chain }) },
    pendingMaster: {
      get: () => choices.pendingMaster,
      propose(pendingMaster) {
        choices.pendingMaster = pendingMaster // until the primary has replied
        primary.notify('propose', { pendingMaster })
      },
    },
    totals: () => totals,
    refreshTotals: async () => void (totals = await primary.request('totals', undefined)),
  }
  const port = await openWorkerPort(setup, primary, runtime)
  primary.serve({ stop: () => stopped.resolve() })
  await primary.request('subscribe', undefined)

  const gateway = await startGatewayIn(runtime, values, {
    directory,
    usesGossip: setup.usesGossip,
    sharing: (await openGroupConfig(values, port, runtime)) ?? groupOfWorkers(setup, port, primary),
    durableHead: await openDurableHead(values, setup.index, runtime),
    worker,
    meter: { ...meter, render: () => primary.request('metrics', undefined) },
  })
  const { listeners } = await openPorts(values, gateway, {
    ...runtime,
    access,
    collectReports: () => primary.request('clusterReports', undefined),
  })
  const measureLoop = declareThreadMetrics(meter, 'gateway')
  primary.serve({
    report(known) {
      totals = known.totals
      return {
        status: gateway.ownStatus(),
        isReady: gateway.isReady(),
        peers: runtime.peers.list(),
        connections: incoming.count(),
        slots: gateway.resizeSlots(known.slots),
        spending: access.sharedLimits?.takeSpending() ?? [],
        usage: access.accounts?.takeUsage() ?? new Map(),
        consumers: gateway.nodeConsumers(),
      }
    },
    metrics() {
      measureLoop()
      return [...meter.snapshot(), ...standardSnapshot()]
    },
    usageSamples: () => gateway.takeUsageSamples(),
    failReadiness: () => gateway.failReadiness(),
    closeListeners: async (grace) => void (await Promise.all(listeners.map((one) => one.close(grace)))),
    answerWaiting: () => gateway.answerWaiting(),
  })
  collectAfterLoading()
  await Promise.race([gateway.joined, scope.failed])
  primary.notify('started', undefined)

  // The other workers keep the gateway ready, so there is no delay for load balancers.
  void signalled.then(async () => {
    await clock.sleep(SIGNAL_DELAY_MS)
    if (!(await primary.request('retire', undefined))) return
    const limits = { timeoutMs: values.drainTimeoutMs, hasTraffic: true }
    await closeListeners({ ...gateway, listeners }, limits, clock)
    stopped.resolve()
  })
  await Promise.race([stopped.promise, scope.failed])
}

function receiveConnections(primary: PrimaryChannel) {
  const listeners = new Map<PortKind | undefined, (socket: Socket) => void>()
  let count = 0
  const onClose = (): void => void count--
  primary.serve({
    accept(port, socket) {
      count++
      socket.on('close', onClose)
      listeners.get(port)?.(socket)
    },
  })
  const source: ConnectionSource = ({ kind, port }, take) => {
    listeners.set(kind, take)
    return port
  }
  return { source, count: () => count }
}

/** Opens this worker's share of the gateway's internal port. */
async function openWorkerPort(
  { index, values, port: { address, localAddress } }: WorkerSetup,
  primary: PrimaryChannel,
  runtime: Runtime,
): Promise<ServicePort> {
  // Without a control store, only the other workers dial this one.
  const isGrouped = (values as Partial<ControlSettings>).control !== undefined
  const advertise = (): string => threadAddress(isGrouped ? address : localAddress, index + 1)
  const port = await openDivertedPort(
    { kind: 'group', name: values.id, services: ['head-switch'], listen: localAddress, advertise },
    values,
    runtime,
  )
  primary.serve({ acceptPeer: (head, socket) => port.receive(socket, head) })
  return port
}

/** Without a control store, the workers form a gateway group whose head record is in the primary. */
function groupOfWorkers(
  { values, groupSecret }: WorkerSetup,
  listen: ServicePort,
  primary: PrimaryChannel,
): GroupConfig {
  return {
    settings: { ...values, listen, leaseDurationMs: LEASE_DURATION_MS },
    secret: groupSecret,
    control: {
      list: (prefix) => primary.request('listGroup', prefix),
      write: (...write) => primary.request('writeGroup', write),
    },
  }
}

function shareState(
  { index, values }: WorkerSetup,
  primary: PrimaryChannel,
  { clock }: Runtime,
): Pick<WorkerDeps, 'isFirst' | 'filters' | 'tracking'> {
  const tracker = new TransactionTracker(clock)
  primary.serve({ track: (changes) => changes.forEach((change) => tracker.apply(change)) })
  return {
    isFirst: index === 0,
    filters: {
      index,
      count: values.processes,
      send: (to, message) => primary.request('relay', { to, message }),
      onMessage: (handle) => primary.serve({ filter: ({ from, message }) => handle(from, message) }),
    },
    tracking: {
      tracker,
      commit: (change) => primary.request('track', change),
      sync: () => primary.request('track', undefined),
    },
  }
}

/** Applies the primary's settings to the directory, to the choices and to the returned `Access`. */
function followSettings(
  { values }: WorkerSetup,
  {
    primary,
    directory,
    choices,
  }: { readonly primary: PrimaryChannel; readonly directory: SettableDirectory; readonly choices: Choices },
  runtime: Runtime,
): Access {
  const accounts = values.keys === undefined ? undefined : new Accounts()
  let current: ServerCertificate | undefined
  let onCertificate: ((certificate: ServerCertificate) => void) | undefined
  primary.serve({
    update({ members, keys, certificate, ...chosen }) {
      Object.assign(choices, chosen)
      if (members !== undefined) directory.set(members)
      if (keys !== undefined) accounts?.set(keys)
      current = certificate ?? current
      if (certificate !== undefined) onCertificate?.(certificate)
    },
  })
  return {
    accounts,
    sharedLimits: new SharedLimits({
      clock: runtime.clock,
      claim: (claim) => primary.request('claim', claim),
      report: (spending) => primary.notify('spend', spending),
    }),
    appendAudit: values.auditPath === undefined ? undefined : forwardAudit(primary, runtime),
    usage: () => primary.request('usage', undefined),
    watchCertificate(onLoad) {
      onCertificate = onLoad
      if (current !== undefined) onLoad(current)
    },
  }
}

/** Returns a function that sends audit lines to the primary in batches, and drops them if too many wait. */
function forwardAudit(primary: PrimaryChannel, { clock, meter, scope }: Runtime): (line: string) => void {
  const { auditLinesDropped } = createGatewayMetrics(meter)
  const lines: string[] = []
  let queuedBytes = 0
  let sending: Promise<void> | undefined
  const send = async (): Promise<void> => {
    while (lines.length > 0) {
      await clock.sleep(AUDIT_BATCH_MS)
      queuedBytes = 0
      await primary.request('audit', lines.splice(0))
    }
    sending = undefined
  }
  scope.defer(() => sending)
  return (line) => {
    if (queuedBytes + line.length > accessLimits.auditQueueBytesMax.value) return auditLinesDropped.add(1)
    queuedBytes += line.length
    lines.push(line)
    sending ??= send()
  }
}
