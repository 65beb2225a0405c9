/**
 * JSON-RPC session on one WebSocket.
 *
 * A message is handled like an HTTP body, with the same limits and errors, and may also subscribe. Messages
 * are processed concurrently. A caller that does not read its notifications is disconnected, so that its
 * buffer stays bounded.
 */
import type { Burst } from '#chain/block/head-context.ts'
import { type Parts, sizeOf } from '#lib/bytes.ts'
import { Room } from '#lib/fairness/room.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { ServedWebSocket, WebSocketServer } from '#io/net/web-socket.ts'
import type { Random } from '#io/random.ts'
import { type Body, type Call, readBody } from '#rpc/envelope.ts'
import { CODE, errorText, type RpcError } from '#rpc/errors.ts'
import type { MessageGate, RpcGate } from '#rpc/gate.ts'
import {
  type AnswerBody,
  asMessage,
  bodyOf,
  callsIn,
  refusalTexts,
  textsOf,
} from '#rpc/subscriptions/answer-texts.ts'
import type { ChainEvents } from '#rpc/subscriptions/chain-events.ts'
import { subscriptionLimits } from '#rpc/subscriptions/limits.ts'
import type { CloseReason, EventMetrics } from '#rpc/subscriptions/metrics.ts'
import type { PendingEvents } from '#rpc/subscriptions/pending-events.ts'
import {
  createSocketSubscriptions,
  isSubscriptionCall,
  type SocketSubscriptions,
  type SubscriptionAnswer,
} from './socket-subscriptions.ts'

/** Incomplete large responses across all WebSockets; more are rejected with -32005. */
const BUFFERED_BYTES_MAX = 128 * 1024 * 1024
const UNREAD_BYTES_MAX = subscriptionLimits.unreadNotificationsBytesMax.value
const PARSE_ERROR = errorText('null', { code: CODE.parse, message: 'parse error' })

/**
 * WebSocket close codes and reasons. The codes are from RFC 6455 §7.4.1, except 1013 (try again later) from
 * the IANA registry.
 */
const FAREWELLS = {
  slow: [1013, 'notifications are not read fast enough'],
  missed: [1013, 'notifications were missed, subscribe again'],
  failed: [1011, 'a request failed'],
  draining: [1001, 'server is shutting down'],
  malformed: [1000, ''], // as in geth: the next message may be the remainder of a malformed one
} as const satisfies Record<CloseReason, readonly [code: number, text: string]>

export interface SocketParts {
  readonly answer: AnswerBody
  /**
   * Charges the caller for a call that a subscription makes on its behalf. Returns an error to reject the
   * call.
   */
  readonly charge?: (body: Uint8Array) => RpcError | undefined
  readonly events: ChainEvents
  /** Undefined on a replica, which receives no pending transactions. */
  readonly pending?: PendingEvents | undefined
  /**
   * Set on a gateway that shares its head with a group. Resolves with whether it obtains a read lease in
   * time.
   */
  readonly isCurrent?: ((signal: AbortSignal) => Promise<boolean>) | undefined
  readonly gate: RpcGate
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: EventMetrics
}

interface SessionParts extends SocketParts {
  readonly collected: Room
  readonly together: WebSocketServer['together']
  /** Sessions that queued notifications in this event loop turn. */
  readonly notified: SocketSession[]
}

/** Extends `deps` with the state that all sessions of a server share. */
export function sessionParts(
  parts: SocketParts,
  together: SessionParts['together'] = (run) => run(),
): SessionParts {
  return { ...parts, together, collected: new Room(BUFFERED_BYTES_MAX), notified: [] }
}

type Calls = Extract<Body, { kind: 'calls' }>
/** A response that the session produces itself, or undefined for a call that goes to the handler. */
type Own = SubscriptionAnswer | undefined

export class SocketSession {
  readonly #socket: ServedWebSocket
  readonly #gate: MessageGate
  readonly #parts: SessionParts
  readonly #subscriptions: SocketSubscriptions
  readonly #gone = new AbortController()
  /** The `sent` callbacks of responses that the operating system may not have accepted yet. */
  #sent: (() => void)[] = []
  /** Shared by the messages that arrive in this turn. */
  #burst: Burst | undefined
  #underWay = 0
  #isDraining = false
  #isClosed = false
  /**
   * Bytes of notifications, minus all bytes that the caller has read since. Other unread bytes belong to
   * responses.
   */
  #notifiedBytes = 0
  /** The socket's unread bytes after the last write. */
  #unreadBytes = 0
  /** Notifications of this turn. They are sent together, because a write has a high fixed cost. */
  #unsent: Parts[] | undefined

  /** @param onClose called once, when the connection is closed */
  constructor(socket: ServedWebSocket, gate: MessageGate, parts: SessionParts, ended: () => void) {
    this.#socket = socket
    this.#gate = gate
    this.#parts = parts
    this.#subscriptions = createSocketSubscriptions({
      ...parts,
      gate,
      send: this.#notify.bind(this),
      mayBegin:
        parts.isCurrent &&
        (async () => (await parts.isCurrent?.(this.#gone.signal)) === true && !this.#isClosed),
      lost: () => this.#close('missed'),
      traces: {
        clock: parts.clock,
        ask: (call, signal) => this.#askFor(call, signal),
        isReady: () => socket.unreadBytes() === 0,
        tell: (notification) => this.#send(notification),
      },
    })
    socket.onMessage((bytes) => {
      if (!this.#isDraining && !this.#isClosed) void this.#take(bytes)
    })
    socket.onDraining(() => {
      this.#isDraining = true
      this.#endIfDrained()
    })
    socket.onLost(() => {
      this.#isClosed = true
      this.#gone.abort('connection lost')
      this.#subscriptions.closeAll()
      ended()
    })
  }

  async #take(bytes: Uint8Array): Promise<void> {
    this.#confirm()
    const body = readBody(bytes)
    if (body.kind === 'refused') {
      this.#send([body.json])
      if (body.json === PARSE_ERROR) this.#close('malformed')
      return
    }
    const refusal = this.#gate.enter(bytes.length)
    if (refusal !== undefined) return this.#send(asMessage(refusalTexts(body.items, refusal), body.batch))
    this.#underWay++
    try {
      await this.#answer(body, bytes)
    } catch (thrown) {
      this.#parts.log.error('a request over a WebSocket failed', {
        error: messageOf(thrown),
        code: faultCode(thrown),
      })
      this.#close('failed') // otherwise the caller would wait for a response forever
    } finally {
      this.#underWay--
      this.#gate.left(bytes.length)
      this.#endIfDrained()
    }
  }

  /**
   * Handles one message. Its subscriptions start before its other calls are executed, so that no block falls
   * between them.
   */
  async #answer({ batch, items }: Calls, bytes: Uint8Array): Promise<void> {
    const begun = items.map(async (item): Promise<Own> => {
      if (item.kind === 'refused') return { json: item.json, granted: undefined }
      return isSubscriptionCall(item.call) ? this.#subscriptions.answer(item.call) : undefined
    })
    const burst = this.#burstNow()
    const own = await Promise.all(begun)
    const granted = own.flatMap((answer) => answer?.granted ?? [])
    const others = callsIn(items.filter((_, i) => own[i] === undefined))
    const body = others.length === items.length ? bytes : bodyOf(others, batch)
    const asker = { signal: this.#gone.signal, client: this.#gate.client, burst }
    const answer = others.length === 0 ? { jsons: [] } : await this.#parts.answer(body, asker)
    const { texts, sent } = await textsOf(answer, others, { ...asker, room: this.#parts.collected })
    const joined = items.flatMap((item, i): readonly Parts[] => {
      const mine = own[i]
      if (mine !== undefined) return mine.json === undefined ? [] : [[mine.json]]
      return item.kind === 'call' && item.call.notification ? [] : texts.splice(0, 1)
    })
    this.#send(asMessage(joined, batch))
    // These notifications count as part of the response, because resuming from a cursor may produce many.
    for (const notification of this.#subscriptions.release(granted)) this.#send(notification)
    if (sent !== undefined) this.#sent.push(sent)
    this.#confirm()
  }

  /**
   * Executes a call on behalf of a subscription. It counts towards the caller's limits until its response is
   * complete.
   */
  async #askFor(call: Call, signal: AbortSignal): Promise<Parts> {
    const body = bodyOf([call], false)
    const error = this.#parts.charge?.(body) ?? this.#gate.enter(body.length)
    if (error !== undefined) return [errorText(call.idText, error)]
    try {
      const asker = { signal, client: this.#gate.client }
      const answer = await this.#parts.answer(body, asker)
      const { texts } = await textsOf(answer, [call], { ...asker, room: this.#parts.collected })
      return asMessage(texts, false)
    } finally {
      this.#gate.left(body.length)
    }
  }

  /**
   * Returns the burst of this turn. A later message must not join it, because its caller may have seen a
   * newer head elsewhere.
   */
  #burstNow(): Burst {
    if (this.#burst === undefined) void Promise.resolve().then(() => (this.#burst = undefined))
    return (this.#burst ??= { head: undefined })
  }

  #confirm(): void {
    if (this.#isClosed || this.#sent.length === 0 || this.#socket.unreadBytes() > 0) return
    for (const sent of this.#sent.splice(0)) sent()
  }

  #send(message: Parts): void {
    if (message.length === 0 || this.#isClosed) return
    this.#flush()
    this.#write([message])
    this.#countUnread()
  }

  #write(messages: readonly Parts[]): void {
    const readBytes = this.#unreadBytes && Math.max(0, this.#unreadBytes - this.#socket.unreadBytes())
    this.#notifiedBytes = Math.max(0, this.#notifiedBytes - readBytes)
    this.#socket.send(...messages)
  }

  /** Updates the unread byte counts. Call it after each write. */
  #countUnread(): void {
    this.#unreadBytes = this.#socket.unreadBytes()
    this.#notifiedBytes = Math.min(this.#notifiedBytes, this.#unreadBytes)
  }

  #notify(notification: Parts): void {
    if (this.#isClosed) return
    this.#notifiedBytes += sizeOf(notification)
    if (this.#unsent !== undefined) return void this.#unsent.push(notification)
    this.#unsent = [notification]
    if (this.#parts.notified.push(this) === 1) void Promise.resolve().then(() => this.#flushAll())
  }

  #flushAll(): void {
    const sessions = this.#parts.notified.splice(0).filter((session) => session.#unsent !== undefined)
    this.#parts.together(() => {
      for (const session of sessions) session.#writeUnsent()
    })
    for (const session of sessions) session.#closeIfSlow()
  }

  #flush(): void {
    if (this.#unsent === undefined) return
    this.#writeUnsent()
    this.#closeIfSlow()
  }

  #writeUnsent(): void {
    const unsent = this.#unsent
    this.#unsent = undefined
    if (unsent !== undefined) this.#write(unsent)
  }

  #closeIfSlow(): void {
    this.#countUnread()
    if (this.#notifiedBytes > UNREAD_BYTES_MAX) this.#close('slow')
  }

  #endIfDrained(): void {
    if (this.#isDraining && this.#underWay === 0) this.#close('draining')
  }

  #close(reason: CloseReason): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#flush()
    this.#parts.metrics.disconnects.add(1, { reason })
    this.#subscriptions.closeAll()
    const [code, text] = FAREWELLS[reason]
    this.#socket.close(code, text)
  }
}
