/**
 * Server side of one link connection: serves a caller's requests from the end of the handshake until the
 * connection closes.
 *
 * Responses are split into pieces and interleaved, so a large response never delays small ones. Every request
 * has a deadline and can be cancelled, and the number of requests in flight is limited.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { Connection } from '#base/io/net/transport.ts'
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
import { COLLECTED_BYTES_MAX, encodeResponse, PIECE_BYTES_MAX } from '#cluster/link/codec/response.ts'
import { BlockMemo } from '#cluster/link/codec/bytes.ts'
import { createHeadMemo } from '#cluster/link/codec/head.ts'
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

/** Concurrent requests per link, until their responses are fully sent; more are rejected as overloaded. */
export const REQUESTS_PER_LINK_MAX = 1_024
/** Queued responses per link; then large ones are rejected. Below what the other end buffers. */
export const OUTBOX_BYTES_MAX = 48 * 1024 * 1024
/** Unread bytes at which a link is closed. More than all head changes that a replica keeps. */
export const UNREAD_BYTES_MAX = 8 * 1024 * 1024
/** Unread bytes at which pending transactions wait for a link. */
const PENDING_UNREAD_BYTES_MAX = 1024 * 1024
/** A subscription ends if its notification would leave more than this unread, so that it never closes the link. */
const NOTIFIED_UNREAD_BYTES_MAX = UNREAD_BYTES_MAX - 1024 * 1024

type CallerDeps = LinkServerDeps & {
  readonly isDraining: () => boolean
  readonly onClose: () => void
  readonly onFast: () => void
}

/** Serves the requests of one caller, on a connection whose handshake is complete. */
export class LinkCaller {
  pace: Pace = 'fast'
  readonly #connection: Connection
  readonly #name: string
  readonly #deps: CallerDeps
  readonly #running = new Map<number, InFlightRequest<unknown>>()
  readonly #outbox: Outbox
  readonly #moves: MoveSender
  readonly #memo = createHeadMemo()
  readonly #blockMemo = new BlockMemo()
  /** The function that closes each of the caller's subscriptions, by id. */
  readonly #subscriptions = new Map<number, () => void>()
  #pending: PendingFollower | undefined

  /** @param name the caller's name, for the log */
  constructor(connection: Connection, name: string, deps: CallerDeps) {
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

  /** Returns true if no request is running and no response is waiting to be sent. */
  isIdle(): boolean {
    return this.#running.size === 0 && this.#outbox.size() === 0
  }

  status(message: Uint8Array): void {
    if (this.#connection.queuedBytes() > UNREAD_BYTES_MAX) return this.#connection.close()
    this.#moves.flush()
    this.#connection.send(message)
  }

  close(): void {
    this.#connection.close()
  }

  #onMessage(message: ToServer): void {
    switch (message.kind) {
      case 'request':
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
        return message.pace === 'fast' ? this.#deps.onFast() : undefined
      case 'wantMoves':
        return this.#moves.start()
      case 'wantPending':
        return this.#followPending(message.form)
      case 'subscribe':
        return this.#subscribe(message.id, message.params)
      case 'unsubscribe':
        return this.#unsubscribe(message.id)
      case 'requestFeedEnd':
        return void this.#sendFeedEnd(message.nonce)
    }
  }

  #run<Head>(message: LinkRequest, head: Head, handler: LinkHandler<Head> | undefined): void {
    const { id, body, deadlineMs } = message
    const reason = handler === undefined ? 'failed' : this.#rejectReason(id)
    if (reason !== undefined || handler === undefined)
      return this.#sendMessage({ kind: 'rejected', id, reason: reason ?? 'failed' })
    const request = new InFlightRequest(head, message.callerKey, this.#deps.clock.nowMs() + deadlineMs)
    try {
      const response = traced(handler, message, this.#deps.tracer)(body, request)
      if (!(response instanceof Promise)) return this.#send(id, response)
      this.#running.set(id, request)
      request.onFetch = (units) => this.#sendMessage({ kind: 'fetching', id, units })
      request.setDeadline(deadlineMs, this.#deps.clock)
      void this.#finish(id, response, request)
    } catch (error) {
      this.#failed(id, error)
    }
  }

  #rejectReason(id: number): RejectReason | undefined {
    if (this.#deps.isDraining()) return 'draining'
    const full = this.#running.size + this.#outbox.size() >= REQUESTS_PER_LINK_MAX
    return full || this.#running.has(id) || this.#deps.isShort?.() === true ? 'overloaded' : undefined
  }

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

  #send(id: number, response: LinkHandlerResult, request?: InFlightRequest<unknown>): void {
    if ('kind' in response)
      return this.#sendMessage(
        response.kind === 'notHeld'
          ? { kind: 'notHeld', id }
          : { kind: 'rejected', id, reason: 'overloaded' },
      )
    const [item] = response.items
    if (item?.kind === 'streamed') return this.#sendStream(id, response, item.stream)

    const parts = encodeResponse(response, this.#blockMemo)
    const length = parts.reduce((sum, part) => sum + part.length, 0)
    const reason = this.#reasonNotToSend(response, length)
    if (reason !== undefined) {
      discard(response)
      return this.#sendMessage({ kind: 'rejected', id, reason })
    }

    const { free } = response
    const releasePermit = request?.takePermit()
    // A single part is a copy of the whole response.
    if (free === undefined || parts.length === 1) {
      free?.()
      return this.#outbox.add(id, { parts, length }, releasePermit)
    }

    // Even if the response is dropped, the connection refers to its earlier pieces until the OS has accepted them.
    this.#outbox.add(id, { parts, length }, () => {
      releasePermit?.()
      void this.#connection.drained().then(free)
    })
  }

  #reasonNotToSend(response: RpcResponse, length: number): RejectReason | undefined {
    // Exceeding the caller's buffer limit would close the connection and fail every response on it. The
    // caller buffers batches and the responses of masters, which carry no block.
    const isCollected = response.items.length > 1 || response.block === undefined
    if (isCollected && length > COLLECTED_BYTES_MAX) return 'failed'

    // Always send short responses. Otherwise one user who reads a long response slowly would block the link
    // for everyone.
    const isFull = this.#outbox.size() > 0 && this.#outbox.bytes() + length > OUTBOX_BYTES_MAX
    return isFull && length > PIECE_BYTES_MAX ? 'overloaded' : undefined
  }

  /**
   * If the stream fails, the caller receives `failed` instead of the last piece and aborts its own response.
   */
  #sendStream(id: number, response: RpcResponse, stream: ByteStream): void {
    this.#outbox.addStream(
      id,
      { head: encodeResponse(response, this.#blockMemo), stream },
      { onError: (error) => this.#failed(id, error) },
    )
  }

  #failed(id: number, error: unknown): void {
    // One failed request must not affect the others. The caller retries on another member.
    this.#deps.log.error('a request failed', { caller: this.#name, error: messageOf(error) })
    this.#sendMessage({ kind: 'rejected', id, reason: 'failed' })
  }

  #followPending(form: PendingForm | 'none'): void {
    const onTransactions: PendingReader['onTransactions'] = (batch) => {
      if (this.#connection.queuedBytes() > PENDING_UNREAD_BYTES_MAX) return false
      this.#sendMessage({ kind: 'pending', ...batch })
      return true
    }
    if (form === 'none') {
      this.#pending?.stop()
      this.#pending = undefined
    } else if (this.#pending === undefined)
      this.#pending = this.#deps.pending?.follow({ onTransactions }, form)
    else this.#pending.want(form)
  }

  #subscribe(id: number, params: string): void {
    const send = (event: SubscriptionEvent['event'], json: Uint8Array): void =>
      this.#sendMessage({ kind: 'subscription', id, event, json })
    const onEnded = (error: RpcError): void => {
      this.#unsubscribe(id)
      send('ended', utf8(JSON.stringify(error)))
    }
    const { subscribe } = this.#deps
    if (subscribe === undefined || this.#subscriptions.has(id))
      return onEnded(retryError('client_unavailable'))
    const close = subscribe(params, {
      onStarted: () => send('started', new Uint8Array(0)),
      onNotification: (result) =>
        this.#connection.queuedBytes() + result.length > NOTIFIED_UNREAD_BYTES_MAX
          ? onEnded(retryError('client_unavailable', 'too many notifications'))
          : send('notified', result),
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
      // The gateway retries, and treats the end of the feed as unknown until then.
      log.warn("cannot read the feed's end position for a starting gateway", { error: messageOf(error) })
    }
  }

  #sendMessage(message: Exclude<ToCaller, { kind: 'piece' }>): void {
    this.#connection.send(encodeToCaller(message))
  }

  #end(): void {
    this.#outbox.clear()
    for (const request of this.#running.values()) request.abort('caller disconnected')
    this.#running.clear()
    this.#pending?.stop()
    for (const id of [...this.#subscriptions.keys()]) this.#unsubscribe(id)
    this.#deps.onClose()
  }
}

/** Releases what a response holds that will not be sent. */
function discard({ items: [item], free }: RpcResponse): void {
  if (item?.kind === 'streamed') item.stream.cancel()
  free?.()
}
