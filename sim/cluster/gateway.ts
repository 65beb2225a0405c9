/** Runs the production gateway behind a simulated HTTP server. */
import { createDirectory } from '#cluster/link/directory.ts'
import { openScope } from '#base/lib/scope.ts'
import { type Gateway, startGateway } from '#gateway/gateway.ts'
import type { GroupStore } from '#gateway/group/store.ts'
import { createHttpServer } from '#sim/net/http.ts'
import type { Network } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import { noopMeter } from '#sim/world/meter.ts'
import type { Incarnation, Program } from '#sim/world/incarnation.ts'
import { GATEWAY_PORT, linkAddress, masterLinkAddress, SECRET } from './addresses.ts'
import { aborted } from '#base/lib/abort.ts'
import type { FollowPolicy } from '#gateway/head/machine/follow-node.ts'
import { GATEWAY_DEFAULTS } from '#gateway/testing/defaults.ts'
import { DurableHead } from '#gateway/head/durable-head.ts'
import { openHardState } from '#gateway/group/hard-state.ts'
import type { SimDisk } from '#sim/storage/disk.ts'

export interface GatewayDeps {
  readonly replicas: readonly string[]
  readonly masters: readonly string[]
  readonly network: Network
  /** The control store, or undefined for a standalone gateway. */
  readonly store: { client(incarnation: Incarnation): GroupStore } | undefined
  /** See `ClusterOptions`. */
  readonly isProduction: boolean
  readonly requestTimeMaxMs: number
  readonly followNode: FollowPolicy
  readonly datadir: SimDisk | undefined
  readonly onStart: (gateway: Gateway) => void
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

export function gatewayProgram({
  replicas,
  masters,
  network,
  store,
  requestTimeMaxMs,
  isProduction,
  followNode,
  datadir,
  onStart,
}: GatewayDeps): Program {
  return async (incarnation) => {
    const scope = openScope('gateway')
    const { clock, random, log } = incarnation
    const disk = datadir?.open(incarnation)
    const durableHead = disk && (await DurableHead.open({ disk, clock, log, scope }))
    const hardState = disk && store && (await openHardState('store', { disk, random, log }))
    const gateway = startGateway(
      {
        ...GATEWAY_DEFAULTS,
        id: incarnation.name,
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
      },
      {
        sharing: store && {
          settings: {
            ...(isProduction ? PRODUCTION_GROUP_SETTINGS : GROUP_SETTINGS),
            listen: `${incarnation.name}:8660`,
          },
          control: store.client(incarnation),
          hardState,
        },
        durableHead,
        transport: createTransport(incarnation, network),
        directory: createDirectory({
          replica: replicas.map(linkAddress),
          master: masters.map(masterLinkAddress),
        }),
        clock,
        random,
        log,
        meter: noopMeter,
      },
      scope,
    )
    onStart(gateway)
    const listener = await createHttpServer(incarnation, network).listen(
      { host: incarnation.name, port: GATEWAY_PORT, bodyBytesMax: BODY_BYTES_MAX },
      gateway.handle,
    )
    scope.defer(() => listener.close({ graceMs: 0 }))
    await Promise.race([aborted(incarnation.signal), scope.failed])
    await scope.close()
  }
}
