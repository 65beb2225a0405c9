/**
 * Server side of one link connection: serves a caller's requests from the end of the handshake until the
 * connection closes. The caller is the process at the other end, normally a gateway. Besides responses, it
 * receives this member's periodic status, and can subscribe to head moves: the blocks that each change of the
 * cluster's head removes and adds.
 *
 * Responses wait in a queue, the outbox, from which they are sent in interleaved pieces, so a large response
 * never delays small ones. Every request has a deadline and can be cancelled, and the number of requests in
 * flight is limited. A caller in this thread sends its requests, and gets most replies, as function calls (`local.ts`).
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { Connection } from '#base/io/net/transport.ts'
import type { Caller } from '#cluster/net/handshake-machine.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import {
  decodeToServer,
  encodeToCaller,
  type LinkRequest,
  type Pace,
  type RejectReason,
  type SubscriptionEvent,
  type ToCaller,
  type ToServer,
} from '#cluster/link/codec/link.ts'
import {
  COLLECTED_BYTES_MAX,
  discard,
  encodeResponse,
  PIECE_BYTES_MAX,
} from '#cluster/link/codec/response.ts'
import { BlockMemo } from '#cluster/link/codec/bytes.ts'
import { createHeadMemo } from '#cluster/link/codec/head.ts'
import { asReceived, isPassedWhole, type LocalReceiver, type LocalSend, type RequestEvent } from './local.ts'
import { createMoveSender, type MoveSender } from './moves.ts'
import { createOutbox, type Outbox } from './outbox.ts'
import type { PendingForm } from '#cluster/link/codec/master-status.ts'
import type {
  LinkHandlerResult,
  LinkHandler,
  LinkServerDeps,
  PendingFollower,
  PendingReader,
} from './server-deps.ts'
import { traced } from './traced.ts'
import { InFlightRequest } from './in-flight-request.ts'

/**
 * Maximum number of concurrent requests per link. A request counts until its response is fully sent, and
 * further ones are rejected as overloaded.
 */
export const REQUESTS_PER_LINK_MAX = 1_024
/**
 * Limit on the bytes of one link's queued responses. Above it, a response that is longer than one piece is
 * rejected. It is below the amount that the caller can buffer (`COLLECTED_BYTES_MAX`).
 */
export const OUTBOX_BYTES_MAX = 48 * 1024 * 1024
/**
 * The link is closed if the caller leaves more bytes than this unread. The limit exceeds the size of all head
 * moves that a replica keeps, which are sent at once.
 */
export const UNREAD_BYTES_MAX = 8 * 1024 * 1024
/** Pending transactions are held back while the caller leaves more bytes than this unread. */
const PENDING_UNREAD_BYTES_MAX = 1024 * 1024
/**
 * A subscription ends if its notification would leave more bytes than this unread, so that notifications
 * never cause the link to be closed.
 */
const NOTIFIED_UNREAD_BYTES_MAX = UNREAD_BYTES_MAX - 1024 * 1024

type CallerDeps = LinkServerDeps & {
  readonly isDraining: () => boolean
  readonly onClose: () => void
  /**
   * Called when the caller asks to receive statuses at the fast pace, which is the shorter of two intervals.
   */
  readonly onFast: () => void
}

/** Serves the requests of one caller, on a connection whose handshake is complete. */
export class LinkCaller {
  /**
   * Whether the caller wants to receive statuses at the short or the long interval (`STATUS_INTERVAL_MS`).
   */
  pace: Pace = 'fast'
  readonly connectionId: string

  readonly #connection: Connection
  readonly #name: string
  readonly #deps: CallerDeps
  readonly #outbox: Outbox
  readonly #moves: MoveSender
  readonly #memo = createHeadMemo()
  readonly #blockMemo = new BlockMemo()

  /** The requests whose handlers have not finished yet, by id. */
  readonly #running = new Map<number, InFlightRequest<unknown>>()
  /** The function that closes each of the caller's subscriptions, by id. */
  readonly #subscriptions = new Map<number, () => void>()
  #pending: PendingFollower | undefined
  /** Set if the caller is in this thread. */
  #local: LocalReceiver | undefined

  constructor(
    connection: Connection,
    { name, connectionId }: Pick<Caller, 'name' | 'connectionId'>,
    deps: CallerDeps,
  ) {
    this.connectionId = connectionId
    this.#connection = connection
    this.#name = name
    this.#deps = deps
    this.#outbox = createOutbox(connection, deps.clock)
    this.#moves = createMoveSender(connection, deps)

    connection.onLost(() => this.#end())
    connection.onMessage((bytes) => {
      try {
        this.#onMessage(decodeToServer(bytes, this.#memo))
      } catch (error) {
        deps.log.warn('cannot decode link message from caller, closing connection', {
          caller: name,
          error: messageOf(error),
        })
        connection.close()
      }
    }, 'borrowed')
  }

  inFlight(): number {
    return this.#running.size
  }

  /** Returns true if no request is running and no response is waiting to be sent, here or in the socket's queue. */
  isIdle(): boolean {
    return this.#running.size === 0 && this.#outbox.size() === 0 && this.#connection.queuedBytes() === 0
  }

  /** Sends an encoded status, after any new head moves. It closes the link instead if the caller has stopped reading. */
  status(message: Uint8Array): void {
    if (this.#connection.queuedBytes() > UNREAD_BYTES_MAX) return this.#connection.close()
    this.#moves.flush()
    this.#connection.send(message)
  }

  /** Turns the requests of a caller in this thread into function calls. */
  attach(receiver: LocalReceiver): LocalSend {
    this.#local = receiver
    return (request) => this.#onMessage(request)
  }

  close(): void {
    this.#local?.end()
    this.#connection.close('linger')
  }

  #onMessage(message: ToServer): void {
    switch (message.kind) {
      case 'request':
        // A request for a replica names the head at which to serve it. One without a head is for a master's node.
        if (message.head === undefined) return this.#run(message, undefined, this.#deps.forward)
        return this.#run(message, message.head, this.#deps.handle)
      case 'cancel':
        this.#running.get(message.id)?.abort('request cancelled by caller')
        this.#running.delete(message.id)
        return this.#outbox.drop(message.id)
      case 'consumed':
        return this.#outbox.acknowledge(message.id, message.bytes)
      case 'setPace':
        this.pace = message.pace
        if (message.pace === 'fast') this.#deps.onFast()
        return
      case 'wantMoves':
        return this.#moves.start()
      case 'wantPending':
        return this.#followPending(message.form)
      case 'subscribe':
        return this.#subscribe(message.id, message.params)
      case 'unsubscribe':
        return this.#unsubscribe(message.id)
      case 'requestFeedEnd':
        void this.#sendFeedEnd(message.nonce)
        return
    }
  }

  /** Passes a request to its handler and sends the response, or rejects the request. */
  #run<Head>(message: LinkRequest, head: Head, handler: LinkHandler<Head> | undefined): void {
    const { id, body, deadlineMs } = message
    if (handler === undefined) return this.#reject(id, 'failed')
    const reason = this.#rejectReason(id)
    if (reason !== undefined) return this.#reject(id, reason)

    const request = new InFlightRequest(head, message.callerKey, this.#deps.clock.nowMs() + deadlineMs)
    try {
      const response = traced(handler, message, this.#deps.tracer)(body, request)
      if (!(response instanceof Promise)) return this.#send(id, response)

      // Only an asynchronous request is tracked, so that it can be cancelled or time out.
      this.#running.set(id, request)
      request.onFetch = (units) => this.#report({ kind: 'fetching', id, units })
      request.setDeadline(deadlineMs, this.#deps.clock)
      void this.#finish(id, response, request)
    } catch (error) {
      this.#failed(id, error)
    }
  }

  /** Returns why a new request must be rejected, or undefined if it may run. */
  #rejectReason(id: number): RejectReason | undefined {
    if (this.#deps.isDraining()) return 'draining'

    const isFull = this.#running.size + this.#outbox.size() >= REQUESTS_PER_LINK_MAX
    const isOverloaded = isFull || this.#running.has(id) || this.#deps.isLowOnMemory?.() === true
    return isOverloaded ? 'overloaded' : undefined
  }

  /** Waits for an asynchronous handler, and sends its response unless the request has been aborted meanwhile. */
  async #finish(
    id: number,
    response: Promise<LinkHandlerResult>,
    request: InFlightRequest<unknown>,
  ): Promise<void> {
    try {
      const settled = await response
      if (!request.isAborted) this.#send(id, settled, request)
      else if ('items' in settled) discard(settled)
    } catch (error) {
      if (!request.isAborted) this.#failed(id, error)
    } finally {
      request.end()
      if (this.#running.get(id) === request) this.#running.delete(id)
    }
  }

  /** Encodes a handler's result and queues it for sending. The result's buffers are freed once they are not needed. */
  #send(id: number, response: LinkHandlerResult, request?: InFlightRequest<unknown>): void {
    if ('kind' in response) {
      if (response.kind === 'notHeld') return this.#report({ kind: 'notHeld', id })
      return this.#reject(id, 'overloaded')
    }

    if (this.#local !== undefined && isPassedWhole(response))
      return this.#local.onResponse(id, asReceived(response))

    const [item] = response.items
    if (item?.kind === 'streamed') return this.#sendStream(id, response, item.stream)

    const parts = encodeResponse(response, this.#blockMemo)
    const length = parts.reduce((sum, part) => sum + part.length, 0)
    const reason = this.#reasonNotToSend(response, length)
    if (reason !== undefined) {
      discard(response)
      return this.#reject(id, reason)
    }

    const { free } = response
    const releasePermit = request?.takePermit()
    // Free the buffers at once if there is a single part, because that part is a copy of the whole response.
    if (free === undefined || parts.length === 1) {
      free?.()
      return this.#outbox.add(id, { parts, length }, releasePermit)
    }

    // Otherwise free them only when the connection has drained. Even if the response is dropped, the
    // connection refers to its earlier pieces until the OS has accepted them.
    this.#outbox.add(id, { parts, length }, () => {
      releasePermit?.()
      void this.#connection.drained().then(free)
    })
  }

  /** Returns why an encoded response of `length` bytes must be replaced by a rejection, or undefined to send it. */
  #reasonNotToSend(response: RpcResponse, length: number): RejectReason | undefined {
    // Reject a response that exceeds the caller's buffer limit, because it would close the connection and
    // fail every response on it. The limit applies to the responses that the caller cannot stream: batches,
    // and those of masters, which are recognized here by having no `block`.
    const isCollected = response.items.length > 1 || response.block === undefined
    if (isCollected && length > COLLECTED_BYTES_MAX) return 'failed'

    // If the outbox is full, reject only long responses. Otherwise one user who reads a long response slowly
    // would block the link for everyone.
    const isFull = this.#outbox.size() > 0 && this.#outbox.bytes() + length > OUTBOX_BYTES_MAX
    return isFull && length > PIECE_BYTES_MAX ? 'overloaded' : undefined
  }

  /**
   * Queues a streamed response. If the stream fails, the caller receives `failed` instead of the last piece,
   * and aborts its own response.
   */
  #sendStream(id: number, response: RpcResponse, stream: ByteStream): void {
    this.#outbox.addStream(
      id,
      { head: encodeResponse(response, this.#blockMemo), stream },
      { onError: (error) => this.#failed(id, error) },
    )
  }

  /** Logs a request's error and rejects only that request. The caller then retries on another member. */
  #failed(id: number, error: unknown): void {
    this.#deps.log.error('a request failed', { caller: this.#name, error: messageOf(error) })
    this.#reject(id, 'failed')
  }

  #reject(id: number, reason: RejectReason): void {
    this.#report({ kind: 'rejected', id, reason })
  }

  #report(event: RequestEvent): void {
    if (this.#local === undefined) this.#sendMessage(event)
    else this.#local.onMessage(event)
  }

  /**
   * Starts or stops sending the node's pending transactions to the caller, or switches between hashes and
   * full transactions.
   */
  #followPending(form: PendingForm | 'none'): void {
    const onTransactions: PendingReader['onTransactions'] = (batch) => {
      if (this.#connection.queuedBytes() > PENDING_UNREAD_BYTES_MAX) return false
      this.#sendMessage({ kind: 'pending', ...batch })
      return true
    }

    if (form === 'none') {
      this.#pending?.stop()
      this.#pending = undefined
    } else if (this.#pending === undefined) {
      this.#pending = this.#deps.pending?.follow({ onTransactions }, form)
    } else {
      this.#pending.want(form)
    }
  }

  /** Opens a subscription at the master's node, and relays its events to the caller. */
  #subscribe(id: number, params: string): void {
    const send = (event: SubscriptionEvent['event'], json: Uint8Array): void =>
      this.#sendMessage({ kind: 'subscription', id, event, json })
    const onEnded = (error: RpcError): void => {
      this.#unsubscribe(id)
      send('ended', utf8(JSON.stringify(error)))
    }
    const onNotification = (result: Uint8Array): void => {
      const isBacklogged = this.#connection.queuedBytes() + result.length > NOTIFIED_UNREAD_BYTES_MAX
      if (isBacklogged) onEnded(retryError('client_unavailable', 'too many notifications'))
      else send('notified', result)
    }

    const { subscribe } = this.#deps
    if (subscribe === undefined || this.#subscriptions.has(id))
      return onEnded(retryError('client_unavailable'))

    const close = subscribe(params, {
      onStarted: () => send('started', new Uint8Array(0)),
      onNotification,
      onEnded,
    })
    this.#subscriptions.set(id, close)
  }

  #unsubscribe(id: number): void {
    this.#subscriptions.get(id)?.()
    this.#subscriptions.delete(id)
  }

  async #sendFeedEnd(nonce: number): Promise<void> {
    const { feedEnd, log } = this.#deps
    if (feedEnd === undefined) return

    try {
      this.#sendMessage({ kind: 'feedEnd', nonce, next: await feedEnd() })
    } catch (error) {
      // Send no response. The gateway retries, and treats the end of the feed as unknown until then.
      log.warn("cannot read the feed's end position for a starting gateway", { error: messageOf(error) })
    }
  }

  #sendMessage(message: Exclude<ToCaller, { kind: 'piece' }>): void {
    this.#connection.send(encodeToCaller(message))
  }

  /** Aborts the caller's requests and closes its subscriptions, after the connection has closed. */
  #end(): void {
    this.#local?.end()
    this.#outbox.clear()
    for (const request of this.#running.values()) request.abort('caller disconnected')
    this.#running.clear()
    this.#pending?.stop()
    for (const id of [...this.#subscriptions.keys()]) this.#unsubscribe(id)
    this.#deps.onClose()
  }
}
