/** Runs the production gateway behind a simulated HTTP server, which hands each request to any of its workers. */
import { createDirectory } from '#cluster/link/directory.ts'
import { openScope } from '#base/lib/scope.ts'
import type { GatewayMainDeps, GatewaySettings } from '#gateway/deps.ts'
import { type Gateway, startGatewayWorker } from '#gateway/gateway.ts'
import { connectWorker, startGatewayMain } from '#gateway/main.ts'
import { createInbox, type SimThread, startThread } from '#sim/world/thread.ts'
import type { World } from '#sim/world/world.ts'
import type { GroupStore } from '#gateway/group/store.ts'
import { createHttpServer } from '#sim/net/http.ts'
import type { Network } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import { noopMeter } from '#sim/world/meter.ts'
import type { Incarnation, Program } from '#sim/world/incarnation.ts'
import { GATEWAY_PORT, linkAddress, masterLinkAddress, SECRET } from './addresses.ts'
import type { ReplicaDeps } from './replica.ts'
import { aborted } from '#base/lib/abort.ts'
import type { FollowPolicy } from '#gateway/head/machine/follow-node.ts'
import { GATEWAY_DEFAULTS } from '#gateway/testing/defaults.ts'
import { DurableHead } from '#gateway/head/durable-head.ts'
import { openHardState } from '#gateway/group/hard-state.ts'
import type { SimDisk } from '#sim/storage/disk.ts'

export interface GatewayDeps {
  readonly replicas: readonly string[]
  readonly masters: readonly string[]
  readonly workers: number
  /** The RPC threads of a replica in the same process. Each worker calls the one with its index directly. */
  readonly locals: ReplicaDeps['locals'] | undefined
  readonly world: World
  readonly network: Network
  /** The control store, or undefined for a standalone gateway. */
  readonly store: { client(incarnation: Incarnation): GroupStore } | undefined
  /** See `ClusterOptions`. */
  readonly isProduction: boolean
  readonly requestTimeMaxMs: number
  readonly followNode: FollowPolicy
  readonly datadir: SimDisk | undefined
  /** Called with the first worker, and with all threads. */
  readonly onStart: (gateway: Gateway, threads: readonly SimThread[]) => void
}

/** Small enough that the simulated users reach these limits. */
export const IN_FLIGHT_MAX = 6
export const QUEUED_MAX = 4
const CALLER_REQUESTS_MAX = 64
const CACHE_BYTES = 8 * 1024
const BODY_BYTES_MAX = 64 * 1024
const GROUP_SETTINGS = {
  group: 'main',
  consistency: 'strict',
  failoverMode: 'safe',
  voterTimeoutMs: undefined,
  leaseDurationMs: 400,
  failoverMs: 0,
}
/** The defaults of the command line. */
export const PRODUCTION_LIMITS = {
  requestTimeMaxMs: 30_000,
  requestsInFlightMax: 1_024,
  requestsQueuedMax: 16_384,
  callerRequestsMax: 1_024,
}
const PRODUCTION_GROUP_SETTINGS = { ...GROUP_SETTINGS, leaseDurationMs: 1_000 }

export function gatewayProgram(deps: GatewayDeps): Program {
  const { world, network, store, isProduction, datadir } = deps

  return async (incarnation) => {
    const scope = openScope('gateway')
    const settings = settingsOf(incarnation.name, deps)
    const mainThread = startThread(incarnation, 'the main thread', world)
    const { clock, random, log } = mainThread

    const disk = datadir?.open(mainThread)
    const durableHead = disk && (await DurableHead.open({ disk, clock, log, scope }))
    const hardState = disk && store && (await openHardState('store', { disk, random, log }))
    const sharing = store && {
      settings: {
        ...(isProduction ? PRODUCTION_GROUP_SETTINGS : GROUP_SETTINGS),
        listen: `${incarnation.name}:8660`,
      },
      control: store.client(mainThread),
      hardState,
    }
    const main = startGatewayMain(settings, { ...ioOf(mainThread, deps), sharing, durableHead }, scope)

    const toMain = createInbox(mainThread)
    const workers = Array.from({ length: deps.workers }, (_, i) => {
      const thread = startThread(incarnation, `worker ${i + 1}`, world)
      const inbox = createInbox(thread)
      const port = connectWorker(main, { toMain, toWorker: inbox })
      return {
        thread,
        inbox,
        gateway: startGatewayWorker(
          settings,
          { ...ioOf(thread, deps), main: port, local: () => deps.locals?.[i]?.() },
          scope,
        ),
      }
    })
    const spread = incarnation.random.child('requests')
    deps.onStart((workers[0] as (typeof workers)[number]).gateway, [
      mainThread,
      ...workers.map(({ thread }) => thread),
    ])

    const listener = await createHttpServer(incarnation, network).listen(
      { host: incarnation.name, port: GATEWAY_PORT, bodyBytesMax: BODY_BYTES_MAX },
      (request) => {
        const { inbox, gateway } = spread.pick(workers)
        return new Promise((resolve) => inbox(() => resolve(Promise.try(gateway.handle, request))))
      },
    )
    scope.defer(() => listener.close({ graceMs: 0 }))
    await Promise.race([aborted(incarnation.signal), scope.failed])
    await scope.close()
  }
}

function settingsOf(
  id: string,
  { followNode, requestTimeMaxMs, isProduction }: GatewayDeps,
): GatewaySettings {
  return {
    ...GATEWAY_DEFAULTS,
    id,
    secret: SECRET,
    followNode,
    bodyBytesMax: BODY_BYTES_MAX,
    requestTimeMaxMs,
    requestsInFlightMax: IN_FLIGHT_MAX,
    requestsQueuedMax: QUEUED_MAX,
    cacheBytes: CACHE_BYTES,
    // Users send only transactions that a block already has.
    idempotentSends: true,
    callerRequestsMax: CALLER_REQUESTS_MAX,
    ...(isProduction && PRODUCTION_LIMITS),
  }
}

/** Returns the I/O of one thread of a gateway. */
function ioOf(thread: SimThread, { replicas, masters, network }: GatewayDeps): GatewayMainDeps {
  const { clock, random, log } = thread
  return {
    transport: createTransport(thread, network),
    directory: createDirectory({
      replica: replicas.map(linkAddress),
      master: masters.map(masterLinkAddress),
    }),
    clock,
    random,
    log,
    meter: noopMeter,
  }
}
