/**
 * Opens, on behalf of gateways, the kinds of subscription that only the node has, such as `newFlashblocks`
 * (cluster/link/shared-subscriptions.ts). They use a dedicated connection, so that they delay neither heads
 * nor calls. It stays open for as long as there is a subscription.
 */
import { utf8 } from '#base/lib/bytes.ts'
import type { Timer } from '#base/io/clock.ts'
import type { WebSocketConnection } from '#base/io/net/web-socket.ts'
import {
  shareSubscriptions,
  type Subscribe,
  type SubscriptionReader,
} from '#cluster/link/shared-subscriptions.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { parseMessage } from '#master/client/calls.ts'
import type { ClientOptions, ExecutionClientDeps } from '#master/client/client.ts'
import * as limits from '#master/client-limits.ts'
import { masterLimits } from '#master/limits.ts'

const SUBSCRIPTIONS_MAX = masterLimits.clientSubscriptionsMax.value
const NO_SOCKET: RpcError = {
  code: CODE.methodNotFound,
  message: 'notifications not supported: a master has no WebSocket or IPC connection to its node',
}

type Deps = Pick<ExecutionClientDeps, 'clock' | 'webSocket'>

/** Creates the source of a master's node subscriptions. It connects on demand. */
export function createClientSubscriptions(options: ClientOptions, deps: Deps): Subscribe {
  let session: Session | undefined
  return shareSubscriptions<SubscriptionReader>(
    (params, reader) => {
      if (session === undefined || session.isClosed) session = new Session(options, deps)
      return session.subscribe(params, reader)
    },
    (readers, result) => {
      for (const reader of [...readers]) reader.onNotification(result)
    },
  )
}

interface Subscription {
  readonly params: string
  readonly reader: SubscriptionReader
  /** Ends the wait for the node's response. */
  readonly timer: Timer
  /** The node's ID of the subscription, once it has responded. */
  id?: unknown
}

/**
 * One connection to the node. It closes when its last subscription ends, and its loss ends all its
 * subscriptions.
 */
class Session {
  isClosed = false

  readonly #timeoutMs: number
  readonly #clock: Deps['clock']

  /** The subscriptions, by the id of the call that opened them. */
  readonly #subscriptions = new Map<number, Subscription>()
  /** The started subscriptions, by the node's ID. */
  readonly #byClientId = new Map<unknown, Subscription>()

  #connection: WebSocketConnection | undefined
  #lastCallId = 0

  constructor({ url, timeoutMs }: ClientOptions, { clock, webSocket }: Deps) {
    this.#timeoutMs = timeoutMs
    this.#clock = clock

    const mayLackSocket = url.startsWith('http')
    webSocket
      .connect(url.replace(/^http/, 'ws'), {
        timeoutMs: limits.CONNECT_TIMEOUT_MS,
        messageBytesMax: limits.RESPONSE_BYTES_MAX,
      })
      .then(
        (connection) => this.#onConnected(connection),
        () => this.#endAll(mayLackSocket ? NO_SOCKET : retryError('client_unavailable', 'unreachable')),
      )
  }

  /** Opens a subscription, as soon as there is a connection. Returns a function that closes it. */
  subscribe(params: string, reader: SubscriptionReader): () => void {
    if (this.#subscriptions.size >= SUBSCRIPTIONS_MAX) {
      const refusal = this.#clock.after(0, () => reader.onEnded(retryError('subscription_limit')))
      return () => refusal.cancel()
    }

    const callId = ++this.#lastCallId
    const timer = this.#clock.after(this.#timeoutMs, () =>
      this.#end(callId, retryError('client_unavailable', 'silent')),
    )
    this.#subscriptions.set(callId, { params, reader, timer })
    this.#send(callId, 'eth_subscribe', params)
    return () => this.#end(callId)
  }

  #onConnected(connection: WebSocketConnection): void {
    if (this.isClosed) return connection.close()

    this.#connection = connection
    connection.onLost(() => this.#endAll(retryError('client_unavailable', 'unreachable')))
    connection.onMessage((text) => this.#receive(text))
    for (const [callId, { params }] of this.#subscriptions) this.#send(callId, 'eth_subscribe', params)
  }

  /**
   * Handles a message from the node. It does so synchronously, because a subscription's first notification
   * may directly follow the response.
   */
  #receive(text: string): void {
    const { id: callId = 0, result: id, error, params } = parseMessage(text) ?? {}
    if (params?.result !== undefined) {
      const subscription = this.#byClientId.get(params.subscription)
      subscription?.reader.onNotification(utf8(JSON.stringify(params.result)))
      return
    }

    if (error) return this.#end(callId, error)
    if (typeof id !== 'string' && typeof id !== 'number') return // the response to eth_unsubscribe

    const subscription = this.#subscriptions.get(callId)
    if (subscription === undefined) return this.#unsubscribe(id) // it was closed in the meantime

    subscription.timer.cancel()
    subscription.id = id
    this.#byClientId.set(id, subscription)
    subscription.reader.onStarted()
  }

  /**
   * Ends a subscription, and reports `error` to its reader. There is no error if the reader has closed it.
   */
  #end(callId: number, error?: RpcError): void {
    const subscription = this.#subscriptions.get(callId)
    if (subscription === undefined) return

    this.#subscriptions.delete(callId)
    subscription.timer.cancel()
    if (this.#subscriptions.size === 0) this.#close()
    if (this.#byClientId.delete(subscription.id)) this.#unsubscribe(subscription.id)
    if (error !== undefined) subscription.reader.onEnded(error)
  }

  #endAll(error: RpcError): void {
    this.#close()
    for (const callId of [...this.#subscriptions.keys()]) this.#end(callId, error)
  }

  #close(): void {
    const connection = this.#connection
    this.isClosed = true
    this.#connection = undefined
    connection?.close()
  }

  #unsubscribe(id: unknown): void {
    this.#send(++this.#lastCallId, 'eth_unsubscribe', JSON.stringify([id]))
  }

  #send(callId: number, method: string, params: string): void {
    this.#connection?.send(`{"jsonrpc":"2.0","id":${callId},"method":"${method}","params":${params}}`)
  }
}
