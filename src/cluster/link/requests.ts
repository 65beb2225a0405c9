/**
 * Tracks the pending requests of one link connection on the requesting side.
 *
 * Every request resolves with exactly one outcome, even if its deadline passes, its caller aborts or the
 * connection is lost.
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
  type Piece,
  type ResponseCollector,
  UNSTREAMED_BYTES_MAX,
} from '#cluster/link/codec/response.ts'
import { createHeadMemo, type LinkHead } from '#cluster/link/codec/head.ts'
import { createIncomingStreams, type IncomingStreams } from '#cluster/link/streaming/incoming-streams.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { type Deadlines, watchDeadlines } from './deadlines.ts'
import { linkClientLimits, WINDOW_BYTES } from './limits.ts'

/** Requests in flight per link. Below the server's limit, so a router learns without a round trip that it is busy. */
const REQUESTS_PER_LINK_MAX = 1_000
/** Leaves headroom for the envelope. A body can grow when it is re-encoded for a master. */
const BODY_BYTES_MAX = MESSAGE_BYTES_MAX - 65_536
const IDS = 4_294_967_296
/** A request that is pending for this long counts as slow, and only then is its abort signal watched. */
export const SLOW_REQUEST_MS = 20
/** How long a gateway holds requests for members that have become unreachable. It is enough for a process to restart. */
export const OUTAGE_WAIT_MS = 5_000
/** A message that follows this many requests, or such a body, may take long to be read. */
const BACKLOG = { requests: 8, bodyBytes: 65_536 }

export type Outcome =
  | { readonly kind: 'response'; readonly response: RpcResponse }
  | { readonly kind: 'notHeld' }
  | { readonly kind: 'rejected'; readonly reason: RejectReason }
  /** The connection was lost, or the caller aborted the request. */
  | { readonly kind: 'lost' }
  /** The member stopped responding, and the request was abandoned. */
  | { readonly kind: 'silent' }
  | { readonly kind: 'late' }

/**
 * The caller that waits for a response. `signal` is expensive to create, so it is read only if the request is
 * slow.
 */
export interface Caller {
  readonly burst?: Burst | undefined
  readonly signal: AbortSignal
  /** Set if the request is traced. */
  readonly traceparent?: string | undefined
  readonly callerKey?: CallerKey
  /** Set if the user requested the route of the request. Each call records one step. */
  readonly explain?: ((step: string) => void) | undefined
  /** If true, this caller's transactions go only to private relays. */
  readonly isPrivate?: boolean | undefined
  /** The size limits of the caller's API key. */
  readonly sizes?: Readonly<Partial<Record<'batchCalls' | 'rangeBlocks', number | undefined>>> | undefined
  /** The lists of the caller's API key. */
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
  readonly head?: LinkHead
  /** Sent without a copy, so it must not be modified afterwards. */
  readonly body: Uint8Array
  readonly deadlineMs: number
  /** A transaction does not wait behind other requests to a master. */
  readonly isTransaction?: boolean | undefined
  readonly onSlow?: OnSlow | undefined
}

/**
 * Sends a request and resolves with its outcome; never rejects. A request to a master has no head, and its
 * response is buffered unless the master streams it, because the gateway reads it.
 */
export type SendRequest = (request: OutgoingRequest, caller: Caller) => Promise<Outcome>

/**
 * Called once if a request is still pending after SLOW_REQUEST_MS. `end` cancels the request and resolves it
 * with another outcome.
 */
type OnSlow = (end: (outcome: Outcome) => void) => void

interface PendingRequest {
  readonly onSlow: OnSlow | undefined
  readonly settle: (outcome: Outcome) => void
  readonly caller: Caller
  readonly endsMs: number
  /** The next timer event: first the end of SLOW_REQUEST_MS, then `endsMs`. */
  dueMs: number
  /** A longer response is streamed even if its sender has it in one piece. */
  readonly bufferedBytesMax: number
  /** Listener on the caller's signal, set once the request has become slow. */
  onAbort: (() => void) | undefined
}

export interface RequestDeps {
  readonly clock: Clock
  readonly chunks: BufferPool
  /** Under memory pressure, a response that would have to be buffered resolves as `overloaded`. */
  readonly memory?: MemoryGuard | undefined
  /** Called when a request has become slow or must be repeated, and before one is sent that causes a backlog. */
  readonly onWaiting?: (waitedMs: number) => void
}

/** The table of pending requests for one connection. */
export class PendingRequests {
  readonly #connection: Connection
  readonly #deps: RequestDeps
  readonly #pending = new TransientMap<number, PendingRequest>()
  readonly #collector: ResponseCollector
  readonly #streams: IncomingStreams
  readonly #calls = new Semaphore(linkClientLimits.linkCallsMax.value, { fairShare: true })
  readonly #transactions = new Semaphore(linkClientLimits.linkTransactionsMax.value, { fairShare: true })
  #nextId = 0
  #ended = false
  /** True if a response was dropped during the current memory shortage. */
  #hasDropped = false
  readonly #memo = createHeadMemo()
  readonly #deadlines: Deadlines

  constructor(connection: Connection, deps: RequestDeps) {
    this.#connection = connection
    this.#deps = deps
    this.#collector = createResponseCollector(deps.chunks)
    this.#streams = createIncomingStreams(connection, { clock: deps.clock, chunks: deps.chunks })
    this.#deadlines = watchDeadlines(this.#pending, deps.clock, (id, request) => {
      deps.onWaiting?.(SLOW_REQUEST_MS)
      if (request.onAbort === undefined && request.endsMs > deps.clock.nowMs()) this.#watch(id, request)
      else this.#abandon(id, { kind: 'late' })
    })
  }

  /** Implements {@link SendRequest}. */
  send(request: OutgoingRequest, caller: Caller): Promise<Outcome> {
    if (request.head === undefined) return this.#sendInTurn(request, caller)
    // Its response might be dropped again, so a retry would only keep the replica and the garbage collector busy.
    if (this.#hasDropped && !caller.isShared && (this.#hasDropped = this.#deps.memory?.isShort() === true))
      return Promise.resolve({ kind: 'rejected', reason: 'overloaded' })
    return this.#sendNow(request, caller)
  }

  /** A request without a head is meant for this member, so it waits for room on the link. */
  async #sendInTurn(request: OutgoingRequest, caller: Caller): Promise<Outcome> {
    const { clock } = this.#deps
    const { callerKey } = caller
    const permits = request.isTransaction ? this.#transactions : this.#calls
    let { deadlineMs } = request
    if (!permits.tryAcquire(callerKey)) {
      const untilMs = clock.nowMs() + deadlineMs
      const turn = await permits.acquire({
        caller: callerKey,
        signal: caller.signal,
        deadline: { clock, untilMs },
      })
      if (turn !== 'acquired') return { kind: turn === 'aborted' ? 'lost' : 'late' }
      deadlineMs = Math.max(1, untilMs - clock.nowMs())
    }
    try {
      return await this.#sendNow({ ...request, deadlineMs }, caller)
    } finally {
      permits.release(callerKey)
    }
  }

  #sendNow(request: OutgoingRequest, caller: Caller): Promise<Outcome> {
    // The connection may have been lost since this link was chosen.
    if (this.#ended) return Promise.resolve({ kind: 'lost' })
    if (this.count() >= REQUESTS_PER_LINK_MAX || request.body.length > BODY_BYTES_MAX)
      return Promise.resolve({ kind: 'rejected', reason: 'overloaded' })
    if (this.count() === BACKLOG.requests || request.body.length > BACKLOG.bodyBytes)
      this.#deps.onWaiting?.(0)
    const id = this.#nextId
    this.#nextId = (this.#nextId + 1) % IDS
    const { promise, resolve } = Promise.withResolvers<Outcome>()
    const nowMs = this.#deps.clock.nowMs()
    const endsMs = nowMs + request.deadlineMs
    const { head, body, onSlow } = request
    const dueMs = Math.min(endsMs, nowMs + SLOW_REQUEST_MS)
    const bufferedBytesMax = head === undefined ? Infinity : UNSTREAMED_BYTES_MAX
    this.#pending.set(id, {
      settle: resolve,
      caller,
      endsMs,
      dueMs,
      onSlow,
      bufferedBytesMax,
      onAbort: undefined,
    })
    this.#deadlines.schedule(dueMs)
    const deadlineMs = Math.ceil(request.deadlineMs)
    const { traceparent, callerKey } = caller
    const message = { kind: 'request', id, head, body, deadlineMs, traceparent, callerKey } as const
    this.#connection.send(encodeRequestEnvelope(message, this.#memo), body)
    return promise
  }

  /** A streamed response counts as in flight until its last piece has arrived. */
  count(): number {
    return this.#pending.size + this.#streams.count()
  }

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

  onMessage(message: Extract<ToCaller, { kind: 'piece' | 'notHeld' | 'rejected' | 'fetching' }>): void {
    if (message.kind === 'fetching') return this.#pending.get(message.id)?.caller.surcharge?.(message.units)
    if (this.#streams.deliver(message)) return
    const request = this.#pending.get(message.id)
    if (request === undefined) return // cancelled or late
    if (message.kind === 'piece') {
      const mayStream = !this.#collector.has(message.id)
      const response =
        (mayStream ? this.#streams.tryOpen(message, request.bufferedBytesMax) : undefined) ??
        this.#collect(message, request.caller)
      if (response !== undefined) this.#settle(message.id, { kind: 'response', response })
    } else if (message.kind === 'notHeld') this.#settle(message.id, { kind: 'notHeld' })
    else this.#settle(message.id, { kind: 'rejected', reason: message.reason })
  }

  #settle(id: number, outcome: Outcome): void {
    const request = this.#pending.get(id)
    if (request === undefined) return
    this.#pending.delete(id)
    if (request.onAbort !== undefined) request.caller.signal.removeEventListener('abort', request.onAbort)
    // The member's next status decides where it goes, for example if its node has just gone down.
    if (outcome.kind !== 'response' || outcome.response.items[0]?.kind === 'retry') this.#deps.onWaiting?.(0)
    request.settle(outcome)
  }

  #abandon(id: number, outcome: Outcome): void {
    if (!this.#pending.has(id)) return
    this.#connection.send(encodeToServer({ kind: 'cancel', id }))
    this.#collector.drop(id)
    this.#settle(id, outcome)
  }

  /** Cancels a slow request when its caller aborts. Most requests complete before this runs. */
  #watch(id: number, request: PendingRequest): void {
    const { signal } = request.caller
    if (signal.aborted) return this.#abandon(id, { kind: 'lost' })
    request.onAbort = () => this.#abandon(id, { kind: 'lost' })
    signal.addEventListener('abort', request.onAbort)
    request.dueMs = request.endsMs
    request.onSlow?.((outcome) => this.#abandon(id, outcome))
  }

  #collect(piece: Piece, { isShared }: Caller): RpcResponse | undefined {
    const bufferedBytes = this.#collector.bytesOf(piece.id)
    // A response may be copied once more after its last piece.
    if (
      bufferedBytes > 0 &&
      !isShared &&
      this.#deps.memory?.isShort(piece.last ? bufferedBytes : piece.bytes.length)
    ) {
      this.#hasDropped = true
      this.#abandon(piece.id, { kind: 'rejected', reason: 'overloaded' })
      return undefined
    }
    const response = this.#collector.add(piece)
    // The sender may be one window ahead. A short response fits into the window and needs no acknowledgement.
    if (response === undefined && this.#collector.bytesOf(piece.id) > WINDOW_BYTES / 2)
      this.#connection.send(encodeToServer({ kind: 'consumed', id: piece.id, bytes: piece.bytes.length }))
    return response
  }
}
