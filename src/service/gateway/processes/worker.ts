/**
 * A worker process of a gateway with `--processes`. It runs a complete gateway as a member of a gateway
 * group. It gets its connections and settings from the gateway's main process, the *primary*, and stops at
 * the primary's request.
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
import type { Gateway } from '#gateway/gateway.ts'
import { LEASE_DURATION_MS } from '#gateway/group/options.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import type { Totals } from '#gateway/status/totals.ts'
import { TransactionTracker } from '#gateway/transactions/tracker.ts'
import type { HttpListener, ServerCertificate } from '#base/io/net/http.ts'
import type { PortKind } from '#base/io/net/ports.ts'
import type { ConnectionSource } from '#base/io/node/http/server.ts'
import { collectAfterLoading } from '#base/io/node/memory/memory.ts'
import { createDirectory, type SettableDirectory } from '#cluster/link/directory.ts'
import { declareThreadMetrics } from '#base/telemetry/node/process-meter.ts'
import { standardSnapshot } from '#base/telemetry/node/prometheus.ts'
import type { Channel } from '#base/io/channel.ts'
import type { Choices, PrimaryMethods, WorkerMethods, WorkerSetup } from './protocol.ts'

/**
 * How long a worker waits after a signal before it asks the primary whether it should drain and exit. A
 * terminal or systemd signals all processes at once, and the primary must notice its own signal first, so
 * that the whole gateway drains together.
 */
const SIGNAL_DELAY_MS = 200
/** How long audit lines are collected before they are sent to the primary. */
const AUDIT_BATCH_MS = 10

type Writable<T> = { -readonly [Key in keyof T]: T[Key] }

export type PrimaryChannel = Channel<WorkerMethods, PrimaryMethods>

/** The worker's copy of the values that the primary owns. */
interface PrimaryState {
  readonly directory: SettableDirectory
  readonly choices: Writable<Choices>
  /** The traffic of all workers together, as the primary last sent it. */
  totals: Totals | undefined
}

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

  // Register the handlers for the primary's updates, and then subscribe to them.
  const state: PrimaryState = {
    directory: createDirectory({ replica: [], master: [] }),
    choices: {},
    totals: undefined,
  }
  const access = followSettings(setup, { primary, state }, runtime)
  const worker = createWorkerDeps(setup, { primary, state }, runtime)
  const port = await openWorkerPort(setup, primary, runtime)
  primary.serve({ stop: () => stopped.resolve() })
  await primary.request('subscribe', undefined)

  const gateway = await startGatewayIn(runtime, values, {
    directory: state.directory,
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
  servePrimary(primary, { gateway, listeners, access, state, countConnections: incoming.count }, runtime)

  collectAfterLoading()
  await Promise.race([gateway.joined, scope.failed])
  primary.notify('started', undefined)

  // Drain and stop if only this worker is signalled. `--drain-delay` does not apply, because the other workers keep
  // the gateway ready.
  void signalled.then(async () => {
    await clock.sleep(SIGNAL_DELAY_MS)
    const shouldDrain = await primary.request('retire', undefined)
    if (!shouldDrain) return

    const limits = { timeoutMs: values.drainTimeoutMs, hasTraffic: true }
    await closeListeners({ listeners, answerWaiting: () => gateway.answerWaiting() }, limits, clock)
    stopped.resolve()
  })

  await Promise.race([stopped.promise, scope.failed])
}

/** Serves the primary's requests for reports and metrics, and the steps of a drain. */
function servePrimary(
  primary: PrimaryChannel,
  parts: {
    readonly gateway: Gateway
    readonly listeners: readonly HttpListener[]
    readonly access: Access
    readonly state: PrimaryState
    readonly countConnections: () => number
  },
  { meter, peers }: Runtime,
): void {
  const { gateway, listeners, access, state, countConnections } = parts
  const measureLoop = declareThreadMetrics(meter, 'gateway')

  primary.serve({
    report(known) {
      state.totals = known.totals
      return {
        status: gateway.ownStatus(),
        isReady: gateway.isReady(),
        peers: peers.list(),
        connections: countConnections(),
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
    async closeListeners(grace) {
      await Promise.all(listeners.map((listener) => listener.close(grace)))
    },
    answerWaiting: () => gateway.answerWaiting(),
  })
}

/**
 * Receives the connections that the primary accepts. Returns the `source` from which this worker's HTTP server takes
 * them, and a function that counts the open ones.
 */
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

/**
 * Opens this worker's end of the gateway's internal port. The primary listens on that port, and passes on the
 * connections that are addressed to this worker.
 */
async function openWorkerPort(
  { index, values, port: { address, localAddress } }: WorkerSetup,
  primary: PrimaryChannel,
  runtime: Runtime,
): Promise<ServicePort> {
  // Without a control store, advertise the local address, because only this gateway's other workers dial it.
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

/**
 * Configures the gateway group that the workers form if there is no control store. The primary takes the
 * store's place, and keeps the record of the group's coordinator and voters.
 */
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

/** Connects this worker's gateway to the state that it shares with the other workers through the primary. */
function createWorkerDeps(
  { index, values }: WorkerSetup,
  { primary, state }: { readonly primary: PrimaryChannel; readonly state: PrimaryState },
  { clock }: Runtime,
): WorkerDeps {
  const { choices } = state
  const tracker = new TransactionTracker(clock)
  primary.serve({ track: (changes) => changes.forEach((change) => tracker.apply(change)) })

  return {
    isFirst: index === 0,
    chain: { get: () => choices.chain, propose: (chain) => primary.notify('propose', { chain }) },
    pendingMaster: {
      get: () => choices.pendingMaster,
      propose(pendingMaster) {
        choices.pendingMaster = pendingMaster // use the proposed master until the primary sends its decision
        primary.notify('propose', { pendingMaster })
      },
    },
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
    totals: () => state.totals,
    async refreshTotals() {
      state.totals = await primary.request('totals', undefined)
    },
  }
}

/**
 * Applies the settings that the primary sends to `state`, and returns an `Access` that is backed by the
 * primary.
 */
function followSettings(
  { values }: WorkerSetup,
  { primary, state }: { readonly primary: PrimaryChannel; readonly state: PrimaryState },
  runtime: Runtime,
): Access {
  const accounts = values.keys === undefined ? undefined : new Accounts()
  let current: ServerCertificate | undefined
  let onCertificate: ((certificate: ServerCertificate) => void) | undefined

  primary.serve({
    update({ members, keys, certificate, ...chosen }) {
      Object.assign(state.choices, chosen)
      if (members !== undefined) state.directory.set(members)
      if (keys !== undefined) accounts?.set(keys)
      if (certificate !== undefined) {
        current = certificate
        onCertificate?.(certificate)
      }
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
