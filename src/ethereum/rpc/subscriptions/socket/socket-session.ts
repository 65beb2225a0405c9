/**
 * JSON-RPC session on one WebSocket.
 *
 * A message is handled like an HTTP body, with the same limits and errors, and may also subscribe. Only one that
 * may do so is parsed here, and any other response is sent at once if the handler returns at once. Messages
 * are processed concurrently, up to the limits on requests in flight (`inbox.ts`). Notifications and long
 * responses are produced at the caller's pace, so that little waits in the socket.
 */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import type { Burst } from '#ethereum/chain/block/head-context.ts'
import { type ByteParts, sizeOf } from '#base/lib/bytes.ts'
import { andThen } from '#base/lib/maybe-promise.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { ServedWebSocket } from '#base/io/net/web-socket.ts'
import type { Random } from '#base/io/random.ts'
import { type Body, type Call, readBody } from '#ethereum/rpc/server/envelope.ts'
import { CODE, errorText, type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import type { GateEntry, MessageGate, RpcGate } from '#ethereum/rpc/server/gate.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { WatchSyncStatus } from '#ethereum/rpc/methods/sync-status.ts'
import {
  type BodyHandler,
  asMessage,
  bodyOf,
  type BufferContext,
  type BufferedTexts,
  callsIn,
  type MessageText,
  rejectionTexts,
  type SocketResponse,
  textsOf,
} from '#ethereum/rpc/server/response-texts.ts'
import type { Backpressure } from '#ethereum/rpc/subscriptions/broadcast.ts'
import type { ChainEvents } from '#ethereum/rpc/subscriptions/chain-events.ts'
import type { CloseReason, EventMetrics } from '#ethereum/rpc/subscriptions/metrics.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import type { ClientSubscriptions, PendingEvents } from '#ethereum/rpc/subscriptions/pending-events.ts'
import { Inbox } from './inbox.ts'
import { maySubscribe, runMessage } from './message-order.ts'
import { SocketSubscriptions } from './socket-subscriptions.ts'
import type { RpcSettings } from '#ethereum/rpc/server/settings.ts'

/**
 * The memory in which all WebSockets together may buffer the starts of long responses. Above it, responses
 * are streamed without a buffer.
 */
const BUFFERED_BYTES_MAX = 128 * 1024 * 1024
/** The bytes of notifications that may be written before further ones wait for the socket to be flushed. */
const NOTIFIED_BYTES_MAX = 32 * 1024
/**
 * While the caller has more unread bytes than this, a request keeps its place in the connection's window until
 * its response is written.
 */
const UNREAD_BYTES_MAX = 4 * 1024 * 1024
const NO_IDS: readonly string[] = []
const PARSE_ERROR = errorText('null', { code: CODE.parse, message: 'parse error' })

/**
 * WebSocket close codes and reasons. The codes are from RFC 6455 §7.4.1, except 1013 (try again later) from
 * the IANA registry.
 */
const CLOSE_FRAMES = {
  slow: [1013, 'notifications are not read fast enough'],
  missed: [1013, 'notifications were missed, subscribe again'],
  failed: [1011, 'a request failed'],
  draining: [1001, 'server is shutting down'],
  malformed: [1000, ''], // as in geth: the next message may be the remainder of a malformed one
} as const satisfies Record<CloseReason, readonly [code: number, text: string]>

export interface SocketDeps {
  readonly handle: BodyHandler
  readonly settings: () => Pick<RpcSettings, 'batchRequestLimit' | 'logQueryLimit'>
  /** Rewrites each message before it is read. */
  readonly rewrite?: ((body: Uint8Array) => Uint8Array) | undefined
  /**
   * Charges the caller for a call that a subscription makes on its behalf. Returns an error to reject the
   * call.
   */
  readonly charge?: (body: Uint8Array) => Promise<RpcError | undefined>
  readonly events: ChainEvents
  /** Undefined at a replica's own port, which receives no pending transactions. */
  readonly pending?: PendingEvents | undefined
  /** Undefined at a replica's own port. */
  readonly clientSubscriptions?: ClientSubscriptions | undefined
  /** The methods that the caller's API key enables and denies. */
  readonly forwardLists?: ForwardLists | undefined
  /**
   * Returns the limit that the caller's API key sets on the old blocks whose logs or traces one subscription
   * reads.
   */
  readonly rangeBlocks?: () => number | undefined
  /**
   * Returns the error for a subscription that the gateway's options deny, or the caller's API key (`ofKey`).
   */
  readonly denialOf?: (call: Pick<Call, 'method' | 'params'>, ofKey: ForwardLists) => RpcError | undefined
  /** Without it, a `syncing` subscription gets no notifications. */
  readonly watchSyncStatus?: WatchSyncStatus | undefined
  /**
   * Set on a gateway that shares its head with a group. Resolves with whether it obtains a read lease in
   * time.
   */
  readonly isCurrent?: ((signal: AbortSignal) => Promise<boolean>) | undefined
  readonly gate: RpcGate
  /** The memory for the messages of all WebSockets. */
  readonly budget?: MemoryBudget | undefined
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: EventMetrics
}

interface SessionDeps extends SocketDeps {
  readonly bufferQuota: Semaphore
  /** Sessions that queued notifications in this event loop turn. */
  readonly notified: SocketSession[]
}

/** Extends `deps` with the state that all sessions of a server share. */
export function sessionDeps(deps: SocketDeps): SessionDeps {
  return {
    ...deps,
    bufferQuota: new Semaphore(BUFFERED_BYTES_MAX, { fairShare: true }),
    notified: [],
  }
}

type Caller = Parameters<BodyHandler>[1] & BufferContext
type Calls = Extract<Body, { kind: 'calls' }>

/** A response that has been handed to the socket. */
interface SentResponse {
  /** Its size, or Infinity if it is streamed. */
  readonly bytes: number
  /** Resolves when it is written. Set if it holds memory of `bufferQuota`, or the caller reads slowly. */
  readonly flushed: Promise<void> | undefined
  /** Frees that memory. */
  readonly release: (() => void) | undefined
}

type MaybeSent = SentResponse | undefined

export class SocketSession {
  readonly #socket: ServedWebSocket
  readonly #gate: MessageGate
  readonly #deps: SessionDeps
  readonly #subscriptions: SocketSubscriptions
  readonly #inbox: Inbox
  readonly #disconnected = new AbortController()

  /** The `sent` callbacks of responses that the operating system may not have accepted yet. */
  #sent: (() => void)[] = []
  /**
   * The head that the messages of this event loop turn share, so that they are all served at the same block.
   */
  #burst: Burst | undefined
  #isDraining = false
  #isClosed = false

  /** The bytes of notifications since the socket was last flushed. */
  #notifiedBytes = 0
  #backpressure: Backpressure
  /** Notifications of this turn. They are sent together, because a write has a high fixed cost. */
  #unsent: ByteParts[] | undefined

  /** @param onClose called once, when the connection is closed */
  constructor(socket: ServedWebSocket, gate: MessageGate, deps: SessionDeps, onClose: () => void) {
    this.#socket = socket
    this.#gate = gate
    this.#deps = deps

    this.#subscriptions = new SocketSubscriptions({
      settings: deps.settings,
      events: deps.events,
      pending: deps.pending,
      clientSubscriptions: deps.clientSubscriptions,
      forwardLists: deps.forwardLists,
      rangeBlocks: deps.rangeBlocks,
      denialOf: deps.denialOf,
      watchSyncStatus: deps.watchSyncStatus,
      random: deps.random,
      gate,
      send: this.#notify.bind(this),
      canStart: deps.isCurrent && (async () => (await deps.isCurrent?.(this.#disconnected.signal)) === true),
      onLost: (reason) => this.#close(reason === 'slow' ? 'slow' : 'missed'),
      traces: {
        clock: deps.clock,
        request: (call, signal) => this.#requestFor(call, signal),
        isReady: () => socket.unreadBytes() === 0 && socket.flushed() === undefined,
        notify: (notification) => this.#send(notification),
      },
    })

    this.#inbox = new Inbox({
      socket,
      gate,
      clock: deps.clock,
      signal: this.#disconnected.signal,
      handle: (message, entry) =>
        andThen(this.#onMessage(message, entry ?? TIMED_OUT), (sent) => finish(sent, entry)),
      onIdle: () => this.#endIfDrained(),
    })

    socket.onMessage((bytes) => {
      if (!this.#isDraining) this.#inbox.add(bytes)
      else if (!this.#isClosed) void this.#onMessage(bytes, retryError('shutting_down'))
    })
    socket.onDraining(() => {
      this.#isDraining = true
      this.#endIfDrained()
    })
    socket.onLost(() => {
      this.#isClosed = true
      this.#inbox.close()
      this.#disconnected.abort('connection lost')
      this.#subscriptions.closeAll()
      onClose()
    })
  }

  /**
   * Handles a message, and returns the response that its calls have produced, if they ran. `entry` is the
   * message's admission, or else the error with which all its calls fail.
   */
  #onMessage(message: Uint8Array, entry: GateEntry | RpcError): MaybeSent | Promise<MaybeSent> {
    try {
      this.#confirm()
      const bytes = this.#deps.rewrite?.(message) ?? message
      const sent =
        'code' in entry || maySubscribe(bytes) ? this.#parse(bytes, entry) : this.#pass(bytes, entry)
      return sent instanceof Promise ? sent.catch((error: unknown) => this.#fail(error)) : sent
    } catch (error) {
      return this.#fail(error)
    }
  }

  #fail(error: unknown): undefined {
    this.#deps.log.error('a request over a WebSocket failed', {
      error: messageOf(error),
      code: faultCode(error),
    })
    this.#close('failed') // otherwise the caller would wait for a response forever
  }

  /** Passes a message without subscription calls to the handler, and sends the response. */
  #pass(bytes: Uint8Array, entry: GateEntry): MaybeSent | Promise<MaybeSent> {
    const caller = this.#callerOf(entry)
    return andThen(this.#deps.handle(bytes, caller), (response) => this.#respond(bytes, response, caller))
  }

  #respond(bytes: Uint8Array, response: SocketResponse, caller: Caller): MaybeSent | Promise<MaybeSent> {
    if ('error' in response) return this.#reject(this.#read(bytes), response.error)

    const { batch = false, jsons } = response
    if (!batch && jsons[0] === PARSE_ERROR) return this.#rejectWhole(PARSE_ERROR)

    const callsOf = (): Call[] => {
      const body = this.#read(bytes)
      return body.kind === 'calls' ? callsIn(body.items) : []
    }
    return andThen(textsOf(response, callsOf, caller), (texts) => this.#sendTexts(texts, batch, NO_IDS))
  }

  #parse(bytes: Uint8Array, entry: GateEntry | RpcError): Promise<SentResponse> | undefined {
    const body = this.#read(bytes)
    if ('code' in entry) return this.#reject(body, entry)
    if (body.kind === 'rejected') return this.#rejectWhole(body.json)
    return this.#handle(body, bytes, this.#callerOf(entry))
  }

  #read(bytes: Uint8Array): Body {
    return readBody(bytes, this.#deps.settings().batchRequestLimit)
  }

  /** Responds to each call of a message with `error`, unless the whole message is invalid. */
  #reject(body: Body, error: RpcError): undefined {
    if (body.kind === 'rejected') this.#rejectWhole(body.json)
    else this.#send(asMessage(rejectionTexts(body.items, error), body.batch))
  }

  #rejectWhole(json: string): undefined {
    this.#send([json])
    if (json === PARSE_ERROR) this.#close('malformed')
  }

  #callerOf({ waitedMs }: GateEntry): Caller {
    const { signal } = this.#disconnected
    const { callerKey } = this.#gate
    return { waitedMs, signal, callerKey, burst: this.#currentBurst(), quota: this.#deps.bufferQuota }
  }

  /**
   * Runs the calls of a message, and sends the response. The session serves calls about subscriptions itself
   * (`own`), and passes the `others` to the handler.
   */
  async #handle({ batch, items }: Calls, bytes: Uint8Array, caller: Caller): Promise<SentResponse> {
    const { own, others, response } = await runMessage(items, {
      subscription: (call) => this.#subscriptions.handle(call),
      others: (calls) =>
        this.#deps.handle(calls.length === items.length ? bytes : bodyOf(calls, batch), caller),
    })

    const newIds = own.flatMap((response) => response?.newId ?? [])
    const { texts, sent, release } = await textsOf(response, () => others, caller)

    // Merge the session's own responses with those of the handler, in the order of the calls.
    const joined = items.flatMap((item, i): readonly MessageText[] => {
      const mine = own[i]
      if (mine !== undefined) return mine.json === undefined ? [] : [[mine.json]]
      return item.kind === 'call' && item.call.notification ? [] : texts.splice(0, 1)
    })

    return this.#sendTexts({ texts: joined, sent, release }, batch, newIds)
  }

  /** Sends the response objects of one message. @param newIds the subscriptions that the message has opened */
  #sendTexts(
    { texts, sent, release }: BufferedTexts,
    batch: boolean,
    newIds: readonly string[],
  ): SentResponse {
    for (const text of texts) this.#deps.metrics.countRetry(text)
    const message = asMessage(texts, batch)
    this.#send(message)
    const flushed = this.#socket.flushed()

    // Send the notifications that were held back until the caller had the ids of its new subscriptions.
    for (const notification of this.#subscriptions.release(newIds)) void this.#notify(notification)
    if (sent !== undefined) this.#sent.push(sent)
    this.#confirm()

    const mustWait =
      release !== undefined || (flushed !== undefined && this.#socket.unreadBytes() > UNREAD_BYTES_MAX)
    const size = 'next' in message ? Number.POSITIVE_INFINITY : sizeOf(message)
    return { bytes: size, flushed: mustWait ? flushed : undefined, release }
  }

  /**
   * Executes a call on behalf of a subscription. It counts towards the caller's limits until its response is
   * complete or streamed.
   */
  async #requestFor(call: Call, signal: AbortSignal): Promise<MessageText> {
    const body = bodyOf([call], false)
    const error = this.#deps.charge && (await this.#deps.charge(body))
    if (error !== undefined) return [errorText(call.idText, error)]

    const entry = await this.#gate.enter(body, signal)
    if (entry === undefined) return [errorText(call.idText, TIMED_OUT)]

    try {
      const caller = { signal, callerKey: this.#gate.callerKey, waitedMs: entry.waitedMs }
      const response = await this.#deps.handle(body, caller)
      const context = { ...caller, quota: this.#deps.bufferQuota }
      const { texts, release } = await textsOf(response, () => [call], context)
      release?.()
      return asMessage(texts, false)
    } finally {
      entry.leave()
    }
  }

  /**
   * Returns the object through which this turn's messages share a head. A later message must not share it,
   * because its caller may have seen a newer head elsewhere.
   */
  #currentBurst(): Burst {
    if (this.#burst === undefined) {
      this.#burst = { head: undefined }
      void Promise.resolve().then(() => {
        this.#burst = undefined
      })
    }
    return this.#burst
  }

  /** Calls the `sent` callbacks once the operating system has accepted everything that was written. */
  #confirm(): void {
    if (this.#isClosed || this.#sent.length === 0 || this.#socket.unreadBytes() > 0) return
    for (const sent of this.#sent.splice(0)) sent()
  }

  #send(message: MessageText): void {
    this.#writeUnsent()

    if ('next' in message) {
      if (this.#isClosed) message.cancel()
      else this.#socket.sendStream(message)
      return
    }
    if (message.length > 0 && !this.#isClosed) this.#socket.send(message)
  }

  /**
   * Queues a notification for the end of this turn. Once `NOTIFIED_BYTES_MAX` is exceeded, it returns a promise
   * for which the subscription must wait before it sends more.
   */
  #notify(notification: ByteParts): Backpressure {
    if (this.#isClosed) return undefined

    this.#notifiedBytes += sizeOf(notification)
    if (this.#unsent !== undefined) this.#unsent.push(notification)
    else {
      this.#unsent = [notification]
      const isFirstSession = this.#deps.notified.push(this) === 1
      if (isFirstSession) void Promise.resolve().then(() => this.#flushAll())
    }

    if (this.#notifiedBytes > NOTIFIED_BYTES_MAX) this.#backpressure ??= this.#whenAccepted()
    return this.#backpressure
  }

  async #whenAccepted(): Promise<void> {
    await Promise.resolve() // let `#flushAll` run first
    this.#writeUnsent()
    await this.#socket.flushed()
    this.#notifiedBytes = 0
    this.#backpressure = undefined
  }

  /** Writes the notifications that all sessions have queued in this turn. */
  #flushAll(): void {
    for (const session of this.#deps.notified.splice(0)) {
      session.#writeUnsent()
      if (session.#socket.flushed() === undefined) session.#notifiedBytes = 0
    }
  }

  #writeUnsent(): void {
    const unsent = this.#unsent
    this.#unsent = undefined
    if (unsent !== undefined) this.#socket.send(...unsent)
  }

  #endIfDrained(): void {
    if (this.#isDraining && this.#inbox.isIdle) this.#close('draining')
  }

  #close(reason: CloseReason): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#inbox.close()
    this.#writeUnsent()
    this.#deps.metrics.disconnects.add(1, { reason })

    this.#subscriptions.closeAll()
    const [code, text] = CLOSE_FRAMES[reason]
    this.#socket.close(code, text)
  }
}

/**
 * Leaves the gate, waits until a slow caller has accepted the response, and returns its size. Only a streamed
 * response keeps its slot meanwhile, because it is still being produced. If the others did, a caller that waits for a
 * response on another connection before it reads this one would never get it.
 */
function finish(response: MaybeSent, entry: GateEntry | undefined): number | Promise<number> {
  const bytes = response?.bytes ?? 0
  const isStreamed = bytes === Number.POSITIVE_INFINITY
  if (!isStreamed) entry?.leave()

  return andThen(response?.flushed, () => {
    response?.release?.()
    if (isStreamed) entry?.leave()
    return bytes
  })
}
