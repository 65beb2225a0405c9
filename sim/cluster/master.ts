/**
 * Runs a production master as a simulated process: follower, executor and link server on a single event loop,
 * with a data directory that survives restarts.
 */
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { decodeRecord, encodeRecord } from '#cluster/feed/codec/record.ts'
import { openScope } from '#base/lib/scope.ts'
import { createExecutionClient, type ExecutionClient } from '#master/client/client.ts'
import { ADMIN_BODY_BYTES_MAX } from '#master/limits.ts'
import { watchClient } from '#master/forwarding/watched-client.ts'
import type { BlockRejection, EncodedFrame } from '#master/execute/messages.ts'
import type { Master } from '#master/master.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createAdminHandler } from '#master/admin-server.ts'
import type { SimClient } from '#sim/client/client.ts'
import { createHttpClient, createHttpServer } from '#sim/net/http.ts'
import { createTransport } from '#sim/net/transport.ts'
import type { Network } from '#sim/net/network.ts'
import { createFeedConnector } from '#sim/net/feed-client.ts'
import { createWebSocketClient } from '#sim/net/web-socket.ts'
import type { SimDisk } from '#sim/storage/disk.ts'
import type { StoreFaults } from '#sim/storage/key-value.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import { noopMeter } from '#sim/world/meter.ts'
import type { Incarnation, Program } from '#sim/world/incarnation.ts'
import { FEED, masterLinkAddress, OPERATOR_PORT, SECRET } from './addresses.ts'
import { createInlineFollower } from './inline-follower.ts'
import { hostLocalStore, type LocalStoreDeps, replaceCorruptStore } from './local-store.ts'
import type { MemberHealth } from './health.ts'
import { describeMaster } from '#master/report.ts'
import { MASTER_DEFAULTS } from '#master/testing/defaults.ts'

/** What operators, faults and checkers may change. A master reads `trustRulesAt`, `onFrame` and `onStop` when it starts. */
export interface MasterSettings {
  trustRulesAt?: number
  /** Makes the master act like a release that predates claims: it does not announce them, and so publishes by rank. */
  isWithoutClaims?: boolean
  /** How long the executor takes for a frame. */
  provingMs?: number
  /** Called with each frame that the master has proven, in whichever way. */
  onFrame?: (frame: EncodedFrame) => void
  /** Called once, between the executor's proof of its next frame and the follower's receipt of it. */
  onNextFrame?: (() => void) | undefined
  /** Called when the master stops at a block that no source proves, with its executor's last rejection. */
  onStop?: (rejection: BlockRejection) => void
}

export interface MasterDeps {
  readonly settings: MasterSettings
  readonly client: SimClient
  /** Each incarnation registers here, under the name of its process. */
  readonly health: Map<string, MemberHealth>
  readonly clientId: string
  /** Number of the first block to forge, or undefined for an honest master. */
  readonly forgeFrom: number | undefined
  readonly heartbeatMs: number
  readonly partBytesMax: number
  /** Undefined if the feed starts at a block of a running node. */
  readonly genesis: Genesis | undefined
  /** Set for a master that keeps a local store. */
  readonly localStore: Pick<LocalStoreDeps, 'local' | 'consensus' | 'horizonBlocks'> | undefined
  readonly network: Network
  readonly faults: StoreFaults
  /** Data directory, where the master persists what it has read from the feed. */
  readonly datadir: SimDisk
  readonly random: Prng
  /** Wraps the feed's log, so that the feed monitor sees the master's appends and their acknowledgements. */
  readonly wrapLog: (log: RecordLog, incarnation: Incarnation) => RecordLog
}

const CLIENT_TIMEOUT_MS = 3_000
/** How long a gap waits for the local store. It outlasts any fault of the store. */
const STORE_WAIT_MS = 8_000
/** Small enough that a gap's difference takes several frames. */
const HEAL_LEAVES_MAX = 16
/** Small enough that the simulated users reach it. */
const FORWARDED_CALLS_MAX = 8

export function masterProgram(deps: MasterDeps): Program {
  const { genesis, network } = deps
  return async (incarnation) => {
    const { clock, random, log } = incarnation
    const id = incarnation.name
    await using scope = openScope(id)
    const metrics = createMasterMetrics(noopMeter)
    const http = createHttpClient(incarnation, network)
    const connect = (): ExecutionClient =>
      createExecutionClient(
        { url: deps.client.url, timeoutMs: CLIENT_TIMEOUT_MS },
        { clock, random, http, webSocket: createWebSocketClient(incarnation, network), log },
      )
    const client = watchClient(connect(), clock)
    let started: Master | undefined
    deps.health.set(id, {
      describe: () => describeMaster(started),
      isReady: () => started !== undefined && started.maintenance.notReadyReason() === undefined,
    })
    const operators = createAdminHandler(SECRET, {
      random,
      renderMetrics: () => '',
      maintenance: () => started?.maintenance,
    })
    const listener = await createHttpServer(incarnation, network).listen(
      { host: id, port: OPERATOR_PORT, bodyBytesMax: ADMIN_BODY_BYTES_MAX },
      operators,
    )
    scope.defer(() => listener.close({ graceMs: 0 }))
    const openFeed = createFeedConnector(FEED, 'master', { incarnation, network })
    const options = {
      ...MASTER_DEFAULTS,
      id,
      cluster: undefined,
      heartbeatMs: deps.heartbeatMs,
      peerFillWaitMs: 2 * deps.heartbeatMs,
      stateWaitMs: STORE_WAIT_MS,
      healLeavesMax: HEAL_LEAVES_MAX,
      clientId: deps.clientId,
      forgeFrom: deps.forgeFrom,
      partBytesMax: deps.partBytesMax,
    }
    const heavy = connect()
    scope.spawn('take witnesses', (signal) => heavy.run(() => {}, signal))
    const collaborators = {
      ...deps.settings,
      genesis,
      heavy,
      frameDelayMs(): number | undefined {
        const { onNextFrame } = deps.settings
        deps.settings.onNextFrame = undefined
        onNextFrame?.()
        return deps.settings.provingMs ?? (onNextFrame && 0)
      },
      peer: { dialer: deps.client.dialer(clock), clientHost: '127.0.0.1' },
      client,
      clock,
      random,
      log,
      metrics,
      compress: noCompression,
      folder: deps.datadir.open(incarnation),
      openLog: async () => asRelease(deps.wrapLog(await openFeed(), incarnation), deps.settings),
    }
    const withStore = (given: NonNullable<MasterDeps['localStore']>) => {
      const { host, openStore } = hostLocalStore(incarnation, { ...deps, ...given })
      const blocksRejected = {
        ...metrics.blocksRejected,
        add: () => replaceCorruptStore(given.local, incarnation),
      }
      return { local: { host, waitMs: STORE_WAIT_MS }, openStore, metrics: { ...metrics, blocksRejected } }
    }
    const master = createInlineFollower(options, {
      ...collaborators,
      ...(deps.localStore && withStore(deps.localStore)),
    })
    started = master
    master.serveGateways(
      { id, link: masterLinkAddress(id), secret: SECRET, forwardedCallsMax: FORWARDED_CALLS_MAX },
      { client, transport: createTransport(incarnation, network) },
      scope,
    )
    await master.run(incarnation.signal)
  }
}

/** Removes the fields of claims from the records that a master appends while `isWithoutClaims` is set. */
function asRelease(log: RecordLog, settings: MasterSettings): RecordLog {
  const strip = (bytes: Uint8Array): Uint8Array => {
    if (!settings.isWithoutClaims) return bytes
    const record = decodeRecord(bytes)
    Object.assign(record.body, { usesClaims: undefined, claims: undefined })
    return encodeRecord(record)
  }
  return { ...log, append: (records) => log.append(records.map(strip)) }
}
