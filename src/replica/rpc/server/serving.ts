/**
 * The service that runs on each RPC thread: receives the applier's notifications and serves HTTP, WebSocket
 * and link requests.
 *
 * A new replica has no store until it has read its feed, and responds "not ready" until then. Afterwards,
 * requests are served from store snapshots, and the link reports every change to the gateways.
 */
import { type HeadMove, MOVES_KEPT_MAX } from '#chain/block/head-move.ts'
import type { ChainConfig } from '#chain/fork/rules.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { SocketParts } from '#rpc/subscriptions/socket/socket-session.ts'
import { orAborted } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { HttpGate, HttpHandler } from '#io/net/http.ts'
import type { Logger } from '#io/logger.ts'
import type { Mailbox } from '#io/mailbox.ts'
import type { MemoryGuard } from '#io/memory-guard.ts'
import type { Meter, RenderMetrics } from '#io/meter.ts'
import type { Random } from '#io/random.ts'
import type { Scope } from '#lib/scope.ts'
import type { Spools } from '#io/storage/spools.ts'
import type { Tracer } from '#telemetry/tracing/tracer.ts'
import type { Transport } from '#io/net/transport.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { createGate } from '#rpc/gate.ts'
import type { Store } from '#store/store.ts'
import { storedConfig } from '#store/stored-config.ts'
import { createAside } from '#replica/rpc/compute/aside.ts'
import { createAnswerHttp } from './answer-http.ts'
import { createAnswerSockets } from './answer-sockets.ts'
import {
  type Answerer,
  type AnswererOptions,
  type AnswererParts,
  createAnswerer,
} from '#replica/rpc/batch/answerer.ts'
import {
  type AnswererAsks,
  type ApplierNews,
  type Board,
  whyNotReady,
} from '#store/progress/shared-status.ts'
import type { ComputeAsk, ComputeReply } from '#replica/rpc/compute/compute-messages.ts'
import { type Draining, type LinkPort, openLinkPort } from '#link/server.ts'
import type { LinkPortOptions, LinkPortParts } from '#link/server-deps.ts'
import { createFilterKeeper } from './filter-keeper.ts'
import { headOptions } from './head-options.ts'
import { linkStatus } from './link-status.ts'

export interface ServingOptions extends AnswererOptions {
  readonly id: string
  /** The address at which gateways connect to this thread. */
  readonly link: string
  /** The cluster's secret; undefined if the cluster runs on this machine alone. */
  readonly secret: string | undefined
  /** The proof level at which a block counts as verified. */
  readonly prove: string
  /** The number of RPC threads in this replica, each with its own link stream. Default: 1. */
  readonly streams?: number
  readonly bodyBytesMax: number
  /** Limit on one caller's concurrent requests on this thread. */
  readonly callerRequestsMax: number
  readonly trustedProxies?: readonly string[]
}

export interface ServingParts {
  /** Called once the applier reports that the store exists. */
  readonly openStore: () => Store
  /** The chain config from the genesis file. If undefined, it is read from the store. */
  readonly config: ChainConfig | undefined
  /** See `RpcContext`. */
  readonly missed?: AnswererParts['missed']
  /** Serves state sync requests from other members. Undefined if this replica has no state syncer. */
  readonly giveState?: LinkPortParts['state']
  /** The spool files to which compute workers write large traces. */
  readonly spools?: Spools
  readonly board: Board
  readonly applier: Mailbox<AnswererAsks, ApplierNews>
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly meter: Meter
  /** If absent, memory pressure is never reported. */
  readonly memory?: MemoryGuard
  /** Undefined if request tracing is disabled. */
  readonly tracer?: Tracer | undefined
  readonly renderMetrics: RenderMetrics
  /** The mailbox of the compute queue, if there are compute workers. */
  readonly compute?: Mailbox<ComputeAsk, ComputeReply> | undefined
  /** Resolves when the thread that this one replaces has released the link's address. */
  readonly linkFree?: Promise<void>
}

export interface Serving {
  /** The request handler for the HTTP server. */
  readonly handle: HttpHandler
  /** For WebSockets on the same port. */
  readonly sockets: SocketParts
  /** Runs before the HTTP handler. */
  readonly gate: HttpGate
  /** Called when a streamed response fails after the handler has returned. */
  readonly onBroken: (cause: unknown) => void
  /** Resolves when the store is open or the scope is closed. */
  readonly storeOpened: Promise<void>
  /** Stops accepting requests from gateways, and marks this thread as not ready. */
  drain(): Draining
}

/**
 * Starts the RPC service of one thread, and resolves without waiting for the store. The link opens once the
 * store exists, because its handshake identifies the cluster.
 */
export async function startServing(
  options: ServingOptions,
  parts: ServingParts,
  scope: Scope,
): Promise<Serving> {
  const { board, applier } = parts
  const isShort = (): boolean => parts.memory?.isShort() === true
  const rejected = parts.meter.counter(
    'drover_replica_requests_rejected_total',
    'Rejected requests: those that exceeded a resource limit before they were processed, by reason.',
    { reason: ['memory', 'caller_limit', 'body_limit'] },
  )
  const responsesAborted = parts.meter.counter(
    'drover_replica_responses_aborted_total',
    'Aborted responses: streamed responses that failed before they were complete.',
  )
  const once = new Set<() => void>()
  const always = new Set<() => void>()
  const asked = new Map<number, { settle(next: number): void; fail(thrown: unknown): void }>()
  const opened = Promise.withResolvers<void>()
  let lastNonce = 0
  let decided: readonly HeadContext[] = []
  let moves: readonly HeadMove[] = []

  applier.onMessage((news) => {
    if (news.kind === 'opened') opened.resolve()
    else if (news.kind === 'feedEnd') {
      const waiting = asked.get(news.nonce)
      asked.delete(news.nonce)
      if (news.next === undefined)
        waiting?.fail(new Fault('feed/lost', 'cannot query the end position of the feed'))
      else waiting?.settle(news.next)
    } else {
      for (const wake of once) wake()
      once.clear()
      // With `--serve verified`, a head is reported only once it is proven, regardless of fork choice.
      decided = options.serve === 'eager' ? (news.decided ?? []) : []
      moves = [...moves, ...(news.moves ?? [])].slice(-MOVES_KEPT_MAX)
      for (const changed of always) changed()
      decided = []
      if (store !== undefined && board.isReady()) sockets.moved(store, news.moves ?? [])
    }
  })
  const feedEnd = (): Promise<number> => {
    const { promise, resolve, reject } = Promise.withResolvers<number>()
    const nonce = ++lastNonce
    asked.set(nonce, { settle: resolve, fail: reject })
    applier.post({ kind: 'askFeedEnd', nonce })
    return promise
  }

  const storeOpened = Promise.withResolvers<void>()
  scope.defer(() => storeOpened.resolve())
  let store: Store | undefined
  let link: LinkPort | undefined
  let draining = false
  const lateStore = (): Store => {
    if (store === undefined)
      throw new Fault('replica/not-ready', 'the store does not exist yet: waiting for the feed')
    return store
  }
  const answerer = createAnswerer(options, {
    store: {
      identity: () => lateStore().identity(),
      forks: () => lateStore().forks(),
      keepsTrie: () => lateStore().keepsTrie(),
      hasHoles: () => lateStore().hasHoles(),
      snapshot: () => lateStore().snapshot(),
      initialise: refuseWrites,
      commit: refuseWrites,
      bulk: refuseWrites,
      dropAboveHead: refuseWrites,
      settle: refuseWrites,
      finishRestart: refuseWrites,
      historyBytes: () => lateStore().historyBytes(),
    },
    board,
    isOpen: () => store !== undefined,
    missed: parts.missed,
    config: storedConfig(parts.config, lateStore, board),
    clock: parts.clock,
    log: parts.log,
    meter: parts.meter,
    onceMoved(wake) {
      once.add(wake)
      return () => once.delete(wake)
    },
    aside: parts.compute && createAside(parts.compute, parts.spools),
    isShort,
  })
  const gate = createGate(options, { isShort, refused: (reason) => rejected.add(1, { reason }) })
  const sockets = createAnswerSockets({ ...parts, answerer, gate }, scope)
  scope.spawn('open the link', async (signal) => {
    await orAborted(opened.promise, signal)
    if (signal.aborted) return
    store = parts.openStore()
    scope.defer(() => answerer.rest())
    storeOpened.resolve()
    await parts.linkFree
    if (signal.aborted || draining) return
    const onChange: LinkPortParts['onChange'] = (changed) => {
      always.add(changed)
      return () => always.delete(changed)
    }
    const port = await openLink(options, parts, {
      answerer,
      store,
      onChange,
      feedEnd,
      decided: () => decided,
      moves: () => moves,
    })
    link = port
    scope.defer(() => port.close())
    if (draining) port.drain()
  })
  return {
    handle: createAnswerHttp({
      answerer,
      log: parts.log,
      clientOf: gate.clientOf,
      condition: board.shownCondition,
      whyNotReady: () => whyNotReady(board, { draining, opened: store !== undefined }),
      metrics: parts.renderMetrics,
    }),
    sockets: sockets.parts,
    gate,
    onBroken(cause) {
      responsesAborted.add(1)
      parts.log.warn('streamed response aborted', { error: messageOf(cause), code: faultCode(cause) })
    },
    storeOpened: storeOpened.promise,
    drain() {
      draining = true
      return link?.drain() ?? { closed: Promise.resolve(), done: Promise.resolve() }
    },
  }
}

function refuseWrites(): never {
  throw new Fault('replica/read-only', 'only the applier writes the store')
}

async function openLink(
  options: ServingOptions,
  { transport, clock, random, log, board, memory, tracer, giveState }: ServingParts,
  {
    answerer,
    store,
    decided,
    ...port
  }: { answerer: Answerer; store: Store; decided: () => readonly HeadContext[] } & Pick<
    LinkPortParts,
    'onChange' | 'feedEnd' | 'moves'
  >,
) {
  const identity = store.identity()
  if (identity === undefined) throw new Fault('replica/not-ready', 'the store has no identity')
  const { cluster, chainId, genesisHash, generation } = identity
  const member: LinkPortOptions['member'] = {
    ...{ cluster, chainId: Number(chainId), genesisHash, generation },
    ...{ role: 'replica', name: options.id, streams: options.streams ?? 1 },
    ...{ headOptions: headOptions(options), holds: identity.holds, keepsTrie: store.keepsTrie() },
  }
  const { served } = answerer
  const isShort = (): boolean => memory?.isShort() === true
  const status: LinkPortParts['status'] = () =>
    linkStatus({ store, board, served, decided: decided(), clock, isShort: isShort() })
  const answer: NonNullable<LinkPortParts['answer']> = (body, context) => answerer.answer(body, context)
  return openLinkPort(
    { address: options.link, member, secret: options.secret },
    {
      transport,
      clock,
      random,
      log,
      answer,
      forward: createFilterKeeper(clock),
      state: giveState,
      status,
      ...port,
      isShort,
      tracer,
    },
  )
}
