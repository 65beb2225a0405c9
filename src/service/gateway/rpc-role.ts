/**
 * The gateway's part in an RPC thread (`serving/role.ts`): a *worker*, which serves the connections that the main
 * thread passes to it, at the head that the main thread publishes.
 */
import type { Channel } from '#base/io/channel.ts'
import { createMemoryBudget } from '#base/io/memory-budget.ts'
import { startMemoryGuard } from '#base/io/memory-guard.ts'
import type { HttpListener, ServerCertificate } from '#base/io/net/http.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHeapMemory, createProcessMemory, joinMemories } from '#base/io/node/memory/memory.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createThreadMeter } from '#base/telemetry/node/process-meter.ts'
import { openScope } from '#base/lib/scope.ts'
import { createDirectory, type SettableDirectory } from '#cluster/link/directory.ts'
import { Accounts } from '#gateway/auth/accounts.ts'
import { accessLimits } from '#gateway/auth/limits.ts'
import { SharedLimits } from '#gateway/auth/shared-limits.ts'
import type { GatewayDeps, WorkerDeps } from '#gateway/deps.ts'
import { methodListOptions } from '#gateway/forward/options.ts'
import { type Gateway, startGatewayWorker } from '#gateway/gateway.ts'
import type { MainPort } from '#gateway/threads/worker-messages.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { shareOf } from '#gateway/routing/shared-slots.ts'
import type { Totals } from '#gateway/status/totals.ts'
import { TransactionTracker } from '#gateway/transactions/tracker.ts'
import { transportFor } from '#service/runtime/credentials/tls.ts'
import { loggerFor } from '#service/runtime/output/logging.ts'
import { listenerIn, type Runtime } from '#service/runtime/runtime.ts'
import { httpServerFor } from '#service/runtime/ports/http.ts'
import { tracerFor } from '#service/runtime/telemetry/traces.ts'
import type { RoleContext } from '#service/serving/role.ts'
import { receiveConnections } from '#service/serving/shared-ports.ts'
import type { Access } from './access.ts'
import { openExternalEndpoints } from './external-endpoints.ts'
import { openPorts } from './ports.ts'
import type { MainMethods, WorkerMethods, WorkerSetup } from './protocol.ts'

/** How long audit lines are collected before they are sent to the main thread. */
const AUDIT_BATCH_MS = 10

type MainChannel = Channel<WorkerMethods, MainMethods>
type Env = Pick<GatewayDeps, 'clock' | 'log' | 'meter' | 'random'> & Pick<Runtime, 'scope'>

/** The connection to the main thread, and the worker's copy of the values that the main thread owns. */
interface Main {
  readonly channel: MainChannel
  readonly directory: SettableDirectory
  pendingMaster: string | undefined
  /** The traffic of all workers together, as the main thread last sent it. */
  totals: Totals | undefined
}

/** Starts a worker in this thread, which serves until the scope closes. */
export async function serveGateway(
  setup: WorkerSetup,
  { owner: channel, shared, scope }: RoleContext<WorkerMethods, MainMethods>,
): Promise<void> {
  const { values, count, connections } = setup
  const env: Env = {
    clock: createClock(),
    random: createRandom(),
    log: loggerFor(values.id, values),
    meter: {
      ...createThreadMeter(setup.meterPort, 'gateway', scope),
      render: () => channel.request('metrics', undefined),
    },
    scope,
  }

  // Register the handlers for the main thread's updates, and then subscribe to them.
  const directory = createDirectory({ replica: [], master: [] })
  const main: Main = { channel, directory, pendingMaster: undefined, totals: undefined }
  const access = followSettings(setup, main, env)
  const worker = createWorkerDeps(setup, main, env)
  await channel.request('subscribe', undefined)

  const local = () => shared.localReplica?.()
  const gateway = await startWorker(setup, { directory, worker, local, channel }, env)

  const server = httpServerFor({
    ...values,
    httpWorker: { count, source: receiveConnections(channel, connections) },
  })
  const listeners = await openPorts(values, gateway, {
    ...env,
    listen: listenerIn(server, scope),
    access,
    collectReports: () => channel.request('clusterReports', undefined),
  })
  serveMain(main, { gateway, listeners, access })
}

/** Starts the worker's request path, with its share of the gateway's limits. It opens no port. */
async function startWorker(
  { values, count, secret, usesGossip, headMemory }: WorkerSetup,
  {
    channel,
    ...deps
  }: Pick<GatewayDeps, 'directory' | 'worker' | 'local'> & { readonly channel: MainChannel },
  env: Env,
): Promise<Gateway> {
  const { clock, random, log, meter, scope } = env
  const outside = openExternalEndpoints(values, scope)
  const tracer = await tracerFor(values, 'drover-gateway', env)

  // Register the gateway's scope before the listeners exist, so that it closes after them and can finish the requests
  // in flight.
  const gatewayScope = openScope('gateway')
  scope.spawn('run the gateway', () => gatewayScope.failed)
  scope.defer(() => gatewayScope.close())

  const memory = joinMemories(createHeapMemory(), createProcessMemory({ maxBytes: values.memoryMaxBytes }))
  const guard = startMemoryGuard({ memory, clock, log, meter }, scope)

  // With a cluster file, options that list methods, such as `--prefer-node`, follow the file's changes
  // without a restart.
  let methodLists: GatewayDeps['methodLists'] = () => values
  if (values.listSource) {
    const { followOptions } = await import('#service/live-options.ts')
    const lists = { role: 'gateway', table: methodListOptions, given: values } as const
    methodLists = await followOptions(lists, values.listSource, env)
  }

  // Attach to the head in the same turn in which the worker registers its handler, so that no message is lost.
  const main: MainPort = {
    memory: headMemory,
    post: (message) => channel.notify('head', message),
    onMessage: (head) => channel.serve({ head }),
  }
  channel.notify('attachHead', undefined)

  return startGatewayWorker(
    {
      ...values,
      secret,
      cacheBytes: shareOf(values.cacheBytes, count),
      requestsInFlightMax: shareOf(values.requestsInFlightMax, count),
      callerRequestsMax: shareOf(values.callerRequestsMax, count),
      requestsQueuedMax: shareOf(gatewayLimits.requestsQueuedMax.value, count),
    },
    {
      ...deps,
      main,
      usesGossip,
      transport: transportFor(values),
      clock,
      random,
      log,
      meter,
      outside,
      memory: guard,
      budget: createMemoryBudget(memory.read(), guard, () => count),
      tracer,
      checksum,
      methodLists,
    },
    gatewayScope,
  )
}

/** Serves the main thread's requests for reports, and the steps of a drain. */
function serveMain(
  main: Main,
  {
    gateway,
    listeners,
    access,
  }: { readonly gateway: Gateway; readonly listeners: readonly HttpListener[]; readonly access: Access },
): void {
  main.channel.serve({
    report(known) {
      main.totals = known.totals
      return {
        status: gateway.ownStatus(),
        isReady: gateway.isReady(),
        slots: gateway.resizeSlots(known.slots),
        spending: access.sharedLimits?.takeSpending() ?? [],
        usage: access.accounts?.takeUsage() ?? new Map(),
        consumers: gateway.nodeConsumers(),
      }
    },
    usageSamples: () => gateway.takeUsageSamples(),

    failReadiness: () => gateway.failReadiness(),
    async closeListeners(grace) {
      await Promise.all(listeners.map((listener) => listener.close(grace)))
    },
    answerWaiting: () => gateway.answerWaiting(),
  })
}

/** Connects the worker to the state that it shares with the other workers through the main thread. */
function createWorkerDeps({ index, count }: WorkerSetup, main: Main, { clock }: Env): WorkerDeps {
  const { channel } = main
  const tracker = new TransactionTracker(clock)
  channel.serve({ track: (changes) => changes.forEach((change) => tracker.apply(change)) })

  return {
    isFirst: index === 0,
    pendingMaster: {
      get: () => main.pendingMaster,
      propose(address) {
        main.pendingMaster = address // use the proposed master until the main thread sends its decision
        channel.notify('proposePendingMaster', address)
      },
    },
    filters: {
      index,
      count,
      send: (to, message) => channel.request('relay', { to, message }),
      onMessage: (handle) => channel.serve({ filter: ({ from, message }) => handle(from, message) }),
    },
    tracking: {
      tracker,
      commit: (change) => channel.request('track', change),
      sync: () => channel.request('track', undefined),
    },
    totals: () => main.totals,
    async refreshTotals() {
      main.totals = await channel.request('totals', undefined)
    },
  }
}

/** Applies the settings that the main thread sends, and returns an `Access` that is backed by the main thread. */
function followSettings({ values, count }: WorkerSetup, main: Main, env: Env): Access {
  const { channel } = main
  const accounts = values.keys === undefined ? undefined : new Accounts()
  let current: ServerCertificate | undefined
  let onCertificate: ((certificate: ServerCertificate) => void) | undefined

  channel.serve({
    update({ members, keys, certificate, pendingMaster }) {
      if (pendingMaster !== undefined) main.pendingMaster = pendingMaster
      if (members !== undefined) main.directory.set(members)
      if (keys !== undefined) accounts?.set(keys)
      if (certificate !== undefined) {
        current = certificate
        onCertificate?.(certificate)
      }
    },
  })

  const sharedLimits = new SharedLimits({
    clock: env.clock,
    claim: (claim) => channel.request('claim', claim),
    report: (spending) => channel.notify('spend', spending),
  })

  return {
    accounts,
    // A single worker sees every request, so its own accounts are exact.
    sharedLimits: count > 1 ? sharedLimits : undefined,
    appendAudit: values.auditPath === undefined ? undefined : forwardAudit(channel, env),
    usage: () => channel.request('usage', undefined),
    watchCertificate(onLoad) {
      onCertificate = onLoad
      if (current !== undefined) onLoad(current)
    },
  }
}

/** Returns a function that sends audit lines to the main thread in batches, and drops them if too many wait. */
function forwardAudit(channel: MainChannel, { clock, meter, scope }: Env): (line: string) => void {
  const { auditLinesDropped } = createGatewayMetrics(meter)
  const lines: string[] = []
  let queuedBytes = 0
  let sending: Promise<void> | undefined

  const send = async (): Promise<void> => {
    while (lines.length > 0) {
      await clock.sleep(AUDIT_BATCH_MS)
      queuedBytes = 0
      await channel.request('audit', lines.splice(0))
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
