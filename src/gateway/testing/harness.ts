/** Test harness: a full gateway in front of stub replicas, masters and external servers, on virtual time. */
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import type { Subscribe } from '#cluster/link/shared-subscriptions.ts'
import type { Clock } from '#base/io/clock.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { type HttpClient, type HttpRequest, bodyToBytes, collectBody, isStream } from '#base/io/net/http.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMemoryTransport, type MemoryTransport } from '#base/io/testing/memory-transport.ts'
import { poison } from '#base/io/testing/poison.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Fault } from '#base/lib/fault.ts'
import type { GatewayDeps, GatewaySettings, GroupConfig } from '#gateway/deps.ts'
import { startGateway } from '#gateway/gateway.ts'
import { createMemoryStore } from './memory-store.ts'
import type { GroupStore } from '#gateway/group/store.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { startStubMaster, type StubMaster } from './stub-master.ts'
import { headAt, SECRET, type StubReplica, startStubReplica } from './stub-replica.ts'
import type { SendOptions } from '#gateway/transactions/send.ts'
import { GATEWAY_DEFAULTS } from './defaults.ts'

/**
 * Handles a call at a stub. If it returns undefined, a replica reports that it lacks the block, and any other
 * server fails.
 */
export type StubHandler = StubMaster['respond']

interface HarnessOptions {
  readonly replicas: readonly (Partial<Parameters<typeof startStubReplica>[0]> & {
    readonly respond: StubHandler
  })[]
  /** Puts the first replica into the gateway's thread. */
  readonly hasLocal?: boolean
  readonly masters?: readonly StubHandler[]
  /** Returns the node subscriptions of the master with this index. */
  readonly subscribeAt?: (index: number, clock: Clock) => Subscribe
  /** Returns what the master with this index reports as the age of its node's connection. Default: it reports none. */
  readonly clientAgeAt?: ((index: number, clock: Clock) => () => number) | undefined
  /** Set if the masters follow dev nodes. */
  readonly isDevNode?: boolean
  readonly preconfirmations?: boolean
  readonly sends?: SendOptions
  readonly upstream?: readonly StubHandler[]
  readonly relay?: readonly StubHandler[]
  readonly cacheBytes?: number
  readonly lenientParams?: boolean
  readonly forwardMethods?: readonly string[]
  readonly denyMethods?: readonly string[] | undefined
  readonly methodLists?: GatewayDeps['methodLists']
  readonly maxLag?: GatewaySettings['maxLag']
  readonly isLowOnMemory?: () => boolean
  readonly timeoutMs?: number
  readonly bodyBytesMax?: number
  /** Puts the gateway into a group whose coordinator is another gateway. */
  readonly isInGroup?: boolean
  readonly failoverMs?: number
  readonly log?: Logger
}

export const PROVIDER_KEY = 'the-key-of-the-provider'
export const LIMITS = {
  bodyBytesMax: 100_000,
  requestTimeMaxMs: 5_000,
  callerRequestsMax: 512,
  requestsInFlightMax: 512,
  requestsQueuedMax: 0,
}

export const GROUP_SETTINGS = {
  group: 'main',
  consistency: 'strict',
  failoverMode: 'safe',
  voterTimeoutMs: undefined,
  leaseDurationMs: 1_000,
  failoverMs: 0,
}

export function rpc(method: string, params: readonly unknown[] = [], id: unknown = 1) {
  return { jsonrpc: '2.0', id, method, params }
}

/** Builds an HTTP request. Its body is overwritten when the gateway releases it, which exposes any later use. */
export function requestOf(body: unknown, more: Partial<HttpRequest> = {}): HttpRequest {
  const bytes = utf8(typeof body === 'string' ? body : JSON.stringify(body))
  return {
    method: 'POST',
    target: '/',
    remote: '192.0.2.1',
    signal: new AbortController().signal,
    body: bytes,
    releaseBody: () => poison(bytes),
    ...more,
    headers: { 'content-type': 'application/json', ...more.headers },
  }
}

/** Starts the stubs and a gateway, and waits until they are connected. The replicas start at block 105. */
export async function openHarness(config: HarnessOptions) {
  const clock = createVirtualClock()
  const deps = { clock, transport: createMemoryTransport(clock) }
  const scope = openScope('stage')

  const replicas: StubReplica[] = []
  for (const [i, { respond, ...options }] of config.replicas.entries()) {
    const replica = await startStubReplica({ address: `r${i}:1`, at: headAt(5), ...options }, deps)
    replicas.push(Object.assign(replica, { respond: asReplica(respond) }))
  }

  const masters: StubMaster[] = []
  for (const [i, respond] of (config.masters ?? []).entries()) {
    const master = await startStubMaster(`m${i}:1`, {
      ...deps,
      subscribe: config.subscribeAt?.(i, clock),
      clientAgeMs: config.clientAgeAt?.(i, clock),
      isDevNode: config.isDevNode ?? false,
    })
    masters.push(Object.assign(master, { respond }))
  }

  const members = {
    replica: replicas.map((_, i) => `r${i}:1`),
    master: masters.map((_, i) => `m${i}:1`),
  }
  const directory = createDirectory(members)
  const gatewayDeps = {
    ...deps,
    directory,
    random: createPrng(1),
    log: config.log ?? silent,
    meter: createMeterRegistry(),
    outside: outsideOf(config),
    memory: { isLowOnMemory: config.isLowOnMemory ?? (() => false) },
  }
  /** Returns the dependencies of a further gateway, which has its own directory and metrics. */
  const depsOfAnother = () => ({
    ...gatewayDeps,
    directory: createDirectory(members),
    meter: createMeterRegistry(),
  })

  // In a group, start another gateway first, and give it time to become the coordinator.
  const group = createGroup(deps.transport, config.failoverMs)
  if (config.isInGroup) {
    const sharing = group.sharing(COORDINATOR)
    startGateway(settingsOf('coordinator'), { ...depsOfAnother(), random: createPrng(2), sharing }, scope)
    await clock.advance(1_500)
  }

  const sharing = config.isInGroup ? group.sharing(FOLLOWER) : undefined
  const local = config.hasLocal ? () => replicas[0]?.port.local : undefined
  const gateway = startGateway(
    settingsUnderTest(config),
    { ...gatewayDeps, methodLists: config.methodLists, sharing, local },
    scope,
  )
  await clock.advance(50)

  const { begin, post } = callerOf(gateway, clock)
  let position = 5
  /** Adds a block at all replicas after a delay, and waits until it is served. */
  const grow = async (afterMs = 0): Promise<void> => {
    await clock.advance(afterMs)
    position++
    for (const replica of replicas) replica.apply(headAt(position))
    await clock.advance(50)
  }

  return {
    ...deps,
    gateway,
    replicas,
    masters,
    begin,
    post,
    grow,
    directory,
    groupStore: group.store,
    /** Starts another gateway, which shares nothing with the first but the replicas, masters and external servers. */
    async addGateway() {
      const { preconfirmations = false, methodLists } = config
      const other = startGateway(
        { ...settingsOf('other'), preconfirmations },
        { ...depsOfAnother(), methodLists },
        scope,
      )
      await clock.advance(50)
      return callerOf(other, clock)
    },
    /**
     * Starts a gateway of the group with a new id and address, and cuts off the other gateways, so that it
     * reaches none of them. Without `hasStore`, it cannot reach the control store either.
     */
    addToGroup({ hasStore }: { readonly hasStore: boolean }) {
      const sharing = {
        ...group.sharing('g3:1'),
        ...(!hasStore && { control: group.sharing(FOLLOWER).control }),
      }
      group.cut(COORDINATOR, FOLLOWER)

      const added = startGateway(
        settingsOf('new'),
        { ...depsOfAnother(), random: createPrng(3), sharing },
        scope,
      )
      return callerOf(added, clock)
    },
    cutFromGroup: () => group.cut(FOLLOWER),
    /** Hides the replicas from this gateway, but not from its coordinator. */
    cutFromReplicas: () => directory.set({ ...members, replica: [] }),
    async [Symbol.asyncDispose]() {
      const closed = scope.close()
      if (config.isInGroup) await clock.advance(5_000) // leaving a group takes time
      await closed
    },
  }
}

function settingsOf(id: string): GatewaySettings {
  return { ...GATEWAY_DEFAULTS, id, secret: SECRET, ...LIMITS }
}

function settingsUnderTest(config: HarnessOptions): GatewaySettings {
  return {
    ...settingsOf('test'),
    bodyBytesMax: config.bodyBytesMax ?? LIMITS.bodyBytesMax,
    requestTimeMaxMs: config.timeoutMs ?? LIMITS.requestTimeMaxMs,
    cacheBytes: config.cacheBytes ?? 0,
    maxLag: config.maxLag,
    ...config.sends,
    preconfirmations: config.preconfirmations ?? false,
    lenientParams: config.lenientParams ?? false,
    forwardMethods: config.forwardMethods,
    denyMethods: config.denyMethods,
  }
}

function callerOf(gateway: ReturnType<typeof startGateway>, clock: ReturnType<typeof createVirtualClock>) {
  /** Sends a request without advancing virtual time. */
  const begin = async (body: unknown, more?: Partial<HttpRequest>) => {
    const startMs = clock.nowMs()
    const response = await gateway.handle(requestOf(body, more))
    const json = JSON.parse(
      fromUtf8(isStream(response.body) ? await collectBody(response) : bodyToBytes(response)),
    )
    response.taken?.()
    return { ...response, json, ms: clock.nowMs() - startMs }
  }

  /** Sends a request, and advances virtual time until its response arrives. */
  const post: typeof begin = async (body, more) => {
    let isOver = false
    const response = begin(body, more).finally(() => {
      isOver = true
    })
    while (!isOver) await clock.advance(5)
    return response
  }

  return { begin, post }
}

const COORDINATOR = 'g1:1'
const FOLLOWER = 'g2:1'

/** Creates the control store of a gateway group, and the configuration with which each gateway joins it. */
function createGroup(transport: MemoryTransport, failoverMs = GROUP_SETTINGS.failoverMs) {
  const store = createMemoryStore()
  let cut: readonly string[] = []
  const storeAt = (address: string): GroupStore => {
    if (cut.includes(address)) throw new Fault('control/unavailable', 'the gateway is cut off')
    return store
  }

  return {
    store,
    sharing: (address: string): GroupConfig => ({
      settings: { ...GROUP_SETTINGS, failoverMs, listen: address },
      control: {
        list: async (...args) => storeAt(address).list(...args),
        write: async (...args) => storeAt(address).write(...args),
      },
    }),
    /**
     * Stalls the connections between the gateways, and cuts the given gateways off from the control store.
     */
    cut(...addresses: string[]): void {
      cut = addresses
      for (const address of [COORDINATOR, FOLLOWER]) transport.stall(address)
    },
  }
}

/** Turns a handler of single calls into a replica's handler of bodies. */
function asReplica(respond: StubHandler): StubReplica['respond'] {
  const itemOf = async (call: ReturnType<typeof rpc>): Promise<ResponseItem> => {
    const text = (response: object): string => JSON.stringify({ jsonrpc: '2.0', id: call.id, ...response })
    const response = await respond(call.method, call.params)
    if (response !== undefined) return { kind: 'responded', json: text(response) }
    return {
      kind: 'forward',
      reason: 'old_block',
      blocks: [],
      otherwise: text({ error: { code: -32000, message: 'not here' } }),
    }
  }

  return async (body, { head }) => {
    const calls = JSON.parse(fromUtf8(body))
    return {
      batch: Array.isArray(calls),
      items: await Promise.all([calls].flat().map(itemOf)),
      block: head.head,
    }
  }
}

/** Creates an HTTP client that passes requests to the stub upstreams and relays, and the URLs of those. */
function outsideOf({ upstream = [], relay = [] }: HarnessOptions) {
  const servers = [...upstream, ...relay]
  const urls = servers.map((_, i) => `https://host-${i}/${PROVIDER_KEY}`)
  const http: HttpClient = {
    async request(url, { body }) {
      const { method, params } = JSON.parse(fromUtf8(body as Uint8Array))
      const response = await servers[urls.indexOf(url)]?.(method, params)
      return {
        status: response === undefined ? 502 : 200,
        headers: {},
        body: utf8(JSON.stringify({ id: 1, ...response })),
      }
    },
  }
  return { http, upstream: urls.slice(0, upstream.length), relay: urls.slice(upstream.length) }
}
