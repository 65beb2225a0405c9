/**
 * Tracks the pending requests of one link connection on the requesting side.
 *
 * Every request resolves with exactly one outcome, even if its deadline passes, its caller aborts or the
 * connection is lost.
 *
 * A request with a head can go to any replica, so it is rejected at once if the link is full. A request
 * without one is meant for this particular member, usually a master, and waits for a permit of a semaphore
 * instead. A response arrives in one or more pieces, or whole from a replica in this thread (`local.ts`).
 */
import type { Burst } from '#ethereum/chain/block/head-context.ts'
import type { BufferPool } from '#base/lib/buffer-pool.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import { TransientMap } from '#base/lib/transient-map.ts'
import type { Clock } from '#base/io/clock.ts'
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import { type Connection, MESSAGE_BYTES_MAX } from '#base/io/net/transport.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import {
  encodeRequestEnvelope,
  encodeToServer,
  type RejectReason,
  type ToCaller,
} from '#cluster/link/codec/link.ts'
import {
  createResponseCollector,
  discard,
  type Piece,
  type ResponseCollector,
  UNSTREAMED_BYTES_MAX,
} from '#cluster/link/codec/response.ts'
import { createHeadMemo, type LinkHead } from '#cluster/link/codec/head.ts'
import { createIncomingStreams, type IncomingStreams } from '#cluster/link/streaming/incoming-streams.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { type Deadlines, watchDeadlines } from './deadlines.ts'
import { linkClientLimits, WINDOW_BYTES } from './limits.ts'
import type { LocalReceiver, LocalReplica, LocalSend, RequestEvent } from './local.ts'

/**
 * Maximum number of requests in flight per link. It is below the server's limit, so a gateway learns without
 * a round trip that the member is busy.
 */
const REQUESTS_PER_LINK_MAX = 1_000
/**
 * Maximum size of a request's body, which leaves headroom for the envelope. It must be checked here because a
 * body can grow when it is re-encoded for a master.
 */
export const BODY_BYTES_MAX = MESSAGE_BYTES_MAX - 65_536
/** The number of distinct request ids, which wrap around as a u32. */
const IDS = 4_294_967_296
/** A request that is pending for this long counts as slow, and only then is its abort signal watched. */
export const SLOW_REQUEST_MS = 20
/** How long a gateway holds requests for members that have become unreachable. It is enough for a process to restart. */
export const OUTAGE_WAIT_MS = 5_000
/**
 * The number of requests in flight, or the size of one body, at which a link counts as backlogged. The member
 * may then take long to read a later message, such as the one that asks it for faster heartbeats.
 */
const BACKLOG = { requests: 8, bodyBytes: 65_536 }

export type Outcome =
  /** The member has responded. */
  | { readonly kind: 'response'; readonly response: RpcResponse }
  /** The replica cannot read the requested head. */
  | { readonly kind: 'notHeld' }
  | { readonly kind: 'rejected'; readonly reason: RejectReason }
  /** The connection was lost, or the caller aborted the request. */
  | { readonly kind: 'lost' }
  /** The member stopped responding, and the request was abandoned. */
  | { readonly kind: 'silent' }
  /** The deadline has passed. */
  | { readonly kind: 'late' }

/**
 * The caller that waits for a response. `signal` is expensive to create, so it is read only if the request is
 * slow.
 */
export interface Caller {
  /** The requests that were read from the caller's connection together with this one, and that share its head. */
  readonly burst?: Burst | undefined
  readonly signal: AbortSignal
  /** Set if the request is traced. */
  readonly traceparent?: string | undefined
  readonly callerKey?: CallerKey
  /** Records one step of the request's route. It is set if the user has asked for that route. */
  readonly explain?: ((step: string) => void) | undefined
  /** If true, this caller's transactions go only to private relays. */
  readonly isPrivate?: boolean | undefined
  /** The size limits of the caller's API key. */
  readonly sizes?: Readonly<Partial<Record<'batchCalls' | 'rangeBlocks', number | undefined>>> | undefined
  /** The lists of methods that the caller's API key may or may not forward. */
  readonly forwardLists?: ForwardLists | undefined
  /** The name of the caller's API key. */
  readonly keyName?: string | undefined
  /** The counters of the caller's API key. */
  readonly usage?: Record<'errors' | 'forwarded', number> | undefined
  /** Charges the caller's API key further cost units, one for each state fetch of its calls. */
  readonly surcharge?: ((units: number) => void) | undefined
  /** Marks a read on behalf of all subscribers. Its response is buffered even under memory pressure. */
  readonly isShared?: boolean | undefined
}

export interface OutgoingRequest {
  /** The head at which a replica must serve the request. It is absent in a request for this particular member. */
  readonly head?: LinkHead
  /** Sent without a copy, so it must not be modified afterwards. */
  readonly body: Uint8Array
  readonly deadlineMs: number
  /**
   * Set for a transaction, which has its own permits and so does not wait behind other requests to a master.
   */
  readonly isTransaction?: boolean | undefined
  readonly onSlow?: OnSlow | undefined
}

/**
 * Sends a request and resolves with its outcome; never rejects. It returns synchronously if the outcome is known at
 * once, as when a replica in this thread has served it. A request to a master has no head. Its response is buffered,
 * because the gateway must read it, unless the master itself streams it.
 */
export type SendRequest = (request: OutgoingRequest, caller: Caller) => Outcome | Promise<Outcome>

/**
 * Called once if a request is still pending after SLOW_REQUEST_MS. `end` cancels the request and resolves it
 * with another outcome.
 */
type OnSlow = (end: (outcome: Outcome) => void) => void

interface PendingRequest {
  readonly onSlow: OnSlow | undefined
  /** Undefined until the request has been sent. An outcome that arrives earlier is kept in `outcome`. */
  resolve: ((outcome: Outcome) => void) | undefined
  outcome: Outcome | undefined
  readonly caller: Caller
  /** The request's deadline. */
  readonly endsMs: number
  /** When the request's timer fires next: first after SLOW_REQUEST_MS, then at `endsMs`. */
  dueMs: number
  /**
   * Maximum length of a response that is buffered. A longer one is streamed, even if its sender has all of
   * it.
   */
  readonly bufferedBytesMax: number
  /** Listener on the caller's signal, set once the request has become slow. */
  onAbort: (() => void) | undefined
}

export interface RequestDeps {
  readonly clock: Clock
  readonly chunks: BufferPool
  /** Under memory pressure, a response that would have to be buffered resolves as `overloaded`. */
  readonly memory?: MemoryGuard | undefined
  /**
   * Called when a request has become slow or must be repeated, and before one is sent that causes a backlog.
   * A gateway then switches to fast heartbeats, so that it detects a failed member sooner.
   */
  readonly onWaiting?: (waitedMs: number) => void
  /** Returns the replica that runs in this thread, if there is one now. */
  readonly local?: (() => LocalReplica | undefined) | undefined
}

/** The table of pending requests for one connection. */
export class PendingRequests implements LocalReceiver {
  readonly #connection: Connection
  readonly #deps: RequestDeps
  readonly #memo = createHeadMemo()

  readonly #pending = new TransientMap<number, PendingRequest>()
  readonly #deadlines: Deadlines
  readonly #collector: ResponseCollector
  readonly #streams: IncomingStreams

  /** The permits for requests without a head. */
  readonly #calls = new Semaphore(linkClientLimits.linkCallsMax.value, { fairShare: true })
  readonly #transactions = new Semaphore(linkClientLimits.linkTransactionsMax.value, { fairShare: true })

  /** Set if the member is the replica in this thread. */
  #sendLocally: LocalSend | undefined
  #nextId = 0
  #ended = false
  /** True if a response was dropped during the current memory shortage. */
  #hasDropped = false

  constructor(connection: Connection, deps: RequestDeps) {
    this.#connection = connection
    this.#deps = deps
    this.#collector = createResponseCollector(deps.chunks)
    this.#streams = createIncomingStreams(connection, { clock: deps.clock, chunks: deps.chunks })
    this.#deadlines = watchDeadlines(this.#pending, deps.clock, (id, request) => this.#onDue(id, request))
  }

  /** Makes requests function calls if the replica in this thread has accepted the connection. Returns true if so. */
  attachLocally(connectionId: string): boolean {
    this.#sendLocally = this.#deps.local?.()?.attach(connectionId, this)
    return this.#sendLocally !== undefined
  }

  /** Implements {@link SendRequest}. */
  send(request: OutgoingRequest, caller: Caller): Outcome | Promise<Outcome> {
    if (request.head === undefined) return this.#sendWithPermit(request, caller)

    // Once a response has been dropped for lack of memory, reject requests until the shortage ends. Their responses
    // might be dropped too, so sending them would only keep the replica and the garbage collector busy.
    if (this.#hasDropped && !caller.isShared) {
      this.#hasDropped = this.#deps.memory?.isLowOnMemory() === true
      if (this.#hasDropped) return { kind: 'rejected', reason: 'overloaded' }
    }
    return this.#sendNow(request, caller)
  }

  /**
   * Sends a request without a head, once a permit is available. Such a request is meant for this particular member,
   * so it waits for capacity on the link instead of being rejected.
   */
  async #sendWithPermit(request: OutgoingRequest, caller: Caller): Promise<Outcome> {
    const { clock } = this.#deps
    const { callerKey } = caller
    const permits = request.isTransaction ? this.#transactions : this.#calls

    let { deadlineMs } = request
    if (!permits.tryAcquire(callerKey)) {
      const untilMs = clock.nowMs() + deadlineMs
      const acquisition = await permits.acquire({
        caller: callerKey,
        signal: caller.signal,
        deadline: { clock, untilMs },
      })
      if (acquisition !== 'acquired') return { kind: acquisition === 'aborted' ? 'lost' : 'late' }
      deadlineMs = Math.max(1, untilMs - clock.nowMs())
    }

    try {
      return await this.#sendNow({ ...request, deadlineMs }, caller)
    } finally {
      permits.release(callerKey)
    }
  }

  /** Registers a request as pending and sends it, unless the link has ended or is full. */
  #sendNow(request: OutgoingRequest, caller: Caller): Outcome | Promise<Outcome> {
    // The connection may have been lost since this link was chosen.
    if (this.#ended) return { kind: 'lost' }
    if (this.count() >= REQUESTS_PER_LINK_MAX || request.body.length > BODY_BYTES_MAX)
      return { kind: 'rejected', reason: 'overloaded' }

    const causesBacklog = this.count() === BACKLOG.requests || request.body.length > BACKLOG.bodyBytes
    if (causesBacklog) this.#deps.onWaiting?.(0)

    const id = this.#nextId
    this.#nextId = (this.#nextId + 1) % IDS

    const nowMs = this.#deps.clock.nowMs()
    const endsMs = nowMs + request.deadlineMs
    const { head, body, onSlow } = request
    const pending: PendingRequest = {
      resolve: undefined,
      outcome: undefined,
      caller,
      endsMs,
      dueMs: Math.min(endsMs, nowMs + SLOW_REQUEST_MS),
      onSlow,
      bufferedBytesMax: head === undefined ? Infinity : UNSTREAMED_BYTES_MAX,
      onAbort: undefined,
    }
    this.#pending.set(id, pending)

    const deadlineMs = Math.ceil(request.deadlineMs)
    const { traceparent, callerKey } = caller
    const message = { kind: 'request', id, head, body, deadlineMs, traceparent, callerKey } as const
    if (this.#sendLocally === undefined)
      this.#connection.send(encodeRequestEnvelope(message, this.#memo), body)
    else this.#sendLocally(message)
    if (pending.outcome !== undefined) return pending.outcome

    this.#deadlines.schedule(pending.dueMs)
    return new Promise((resolve) => {
      pending.resolve = resolve
    })
  }

  /**
   * Returns the number of requests in flight. A streamed response counts until its last piece has arrived.
   */
  count(): number {
    return this.#pending.size + this.#streams.count()
  }

  /** Cancels all pending requests, and resolves them with the given outcome. */
  endAll(kind: 'lost' | 'silent'): void {
    for (const id of this.#pending.keys()) this.#abandon(id, { kind })
  }

  /** Handles the loss of the connection: pending and later requests resolve as `lost`. */
  end(): void {
    this.#ended = true
    this.endAll('lost')
    this.#streams.abortAll('link lost during a streamed response')
    this.#deadlines.close()
  }

  /** Handles a message from the member that concerns one request. */
  onMessage(message: RequestEvent | Extract<ToCaller, { kind: 'piece' }>): void {
    // `fetching` reports that the replica fetches state for the request, which costs the caller further
    // units.
    if (message.kind === 'fetching') return this.#pending.get(message.id)?.caller.surcharge?.(message.units)
    if (this.#streams.deliver(message)) return

    // Ignore the message if its request has been cancelled or has timed out.
    const request = this.#pending.get(message.id)
    if (request === undefined) return

    switch (message.kind) {
      case 'piece':
        return this.#onPiece(message, request)
      case 'notHeld':
        return this.#settle(message.id, { kind: 'notHeld' })
      case 'rejected':
        return this.#settle(message.id, { kind: 'rejected', reason: message.reason })
    }
  }

  /** Handles a whole response of the replica in this thread. Its request may have been cancelled meanwhile. */
  onResponse(id: number, response: RpcResponse): void {
    if (this.#pending.has(id)) this.#settle(id, { kind: 'response', response })
    else discard(response)
  }

  /** Opens a stream if the piece starts a long response, or else buffers it. Either may yield the response. */
  #onPiece(piece: Piece, request: PendingRequest): void {
    const isFirst = !this.#collector.has(piece.id)
    const streamed = isFirst ? this.#streams.tryOpen(piece, request.bufferedBytesMax) : undefined
    const response = streamed ?? this.#collect(piece, request.caller)
    if (response !== undefined) this.#settle(piece.id, { kind: 'response', response })
  }

  /** Handles a request's timer, which fires once when the request becomes slow, and again at its deadline. */
  #onDue(id: number, request: PendingRequest): void {
    this.#deps.onWaiting?.(SLOW_REQUEST_MS)

    const hasBecomeSlow = request.onAbort === undefined && request.endsMs > this.#deps.clock.nowMs()
    if (hasBecomeSlow) this.#watch(id, request)
    else this.#abandon(id, { kind: 'late' })
  }

  /** Resolves a pending request with its outcome, and forgets it. */
  #settle(id: number, outcome: Outcome): void {
    const request = this.#pending.get(id)
    if (request === undefined) return

    this.#pending.delete(id)
    if (request.onAbort !== undefined) request.caller.signal.removeEventListener('abort', request.onAbort)

    // Report a request that must be repeated, because the member's next status decides where the retry goes, for
    // example if its node has just gone down.
    const needsRetry = outcome.kind !== 'response' || outcome.response.items[0]?.kind === 'retry'
    if (needsRetry) this.#deps.onWaiting?.(0)
    request.outcome = outcome
    request.resolve?.(outcome)
  }

  /** Cancels a pending request at the member, and resolves it with `outcome`. */
  #abandon(id: number, outcome: Outcome): void {
    if (!this.#pending.has(id)) return
    this.#connection.send(encodeToServer({ kind: 'cancel', id }))
    this.#collector.drop(id)
    this.#settle(id, outcome)
  }

  /**
   * Starts to watch a slow request, so that it is cancelled if its caller aborts. Most requests complete
   * before this.
   */
  #watch(id: number, request: PendingRequest): void {
    const { signal } = request.caller
    if (signal.aborted) return this.#abandon(id, { kind: 'lost' })

    request.onAbort = () => this.#abandon(id, { kind: 'lost' })
    signal.addEventListener('abort', request.onAbort)
    request.dueMs = request.endsMs
    request.onSlow?.((outcome) => this.#abandon(id, outcome))
  }

  /** Buffers a piece, and returns the response if it is now complete. */
  #collect(piece: Piece, { isShared }: Caller): RpcResponse | undefined {
    // Drop a response of several pieces if memory is short. When the last piece arrives, all buffered bytes
    // may be copied into one array, so it needs as much memory again as is already buffered.
    const bufferedBytes = this.#collector.bytesOf(piece.id)
    const neededBytes = piece.last ? bufferedBytes : piece.bytes.length
    if (bufferedBytes > 0 && !isShared && this.#deps.memory?.isLowOnMemory(neededBytes)) {
      this.#hasDropped = true
      this.#abandon(piece.id, { kind: 'rejected', reason: 'overloaded' })
      return undefined
    }

    const response = this.#collector.add(piece)
    // Acknowledge pieces once half of `WINDOW_BYTES` is buffered, because the sender stops when that window
    // is unacknowledged. A shorter response needs no acknowledgement.
    if (response === undefined && this.#collector.bytesOf(piece.id) > WINDOW_BYTES / 2)
      this.#connection.send(encodeToServer({ kind: 'consumed', id: piece.id, bytes: piece.bytes.length }))
    return response
  }
}
