/**
 * A reconnecting JSON-RPC client over WebSocket. When the connection drops, it reconnects, resends the
 * pending requests, and resumes each subscription after its last cursor (docs/develop/subscriptions.md#cursors). A
 * subscriber receives each event exactly once and in order, or else a `GapError`.
 *
 * It needs only the standard `WebSocket` and has no imports.
 */

export interface ConnectionOptions {
  /** Request timeout, including reconnects. Default: 35,000, which is above the gateway's own timeout. */
  readonly timeoutMs?: number
  /** An idle connection is probed after this time, and replaced after twice this time. Default: 10,000. */
  readonly silenceMs?: number
  /** Called for each lost connection and each failed attempt. Retries continue until `close`. */
  readonly onDisconnect?: (url: string) => void
}

export interface RpcError {
  readonly code: number
  readonly message: string
  readonly data?: unknown
}

export interface RpcResponse {
  readonly result?: unknown
  readonly error?: RpcError
}

export interface Listener {
  readonly onEvent: (result: unknown, cursor: string | undefined) => void
  /** The subscription continues after a `GapError`. Any other error ends it. */
  readonly onError: (error: Error) => void
}

/** Events may have been missed. The subscription has already restarted, so reading logs or state can fill the gap. */
export class GapError extends Error {
  override readonly name = 'GapError'

  constructor(kind: unknown, reason: string) {
    const remedy = kind === 'stateChanges' ? 'read the state again' : 'read them with eth_getLogs'
    super(`events may be missing: ${remedy} (${reason})`)
  }
}

interface Subscription extends Listener {
  readonly id: string
  readonly params: readonly unknown[]
  cursor?: string | undefined
  /** Reported once the subscription has restarted. */
  gap?: GapError | undefined
}

interface Call {
  readonly method: string
  readonly text: string
  readonly settle: (response: RpcResponse) => void
}

interface Message extends RpcResponse {
  readonly id?: number
  readonly method?: string
  readonly params?: RpcResponse & { readonly subscription: string; readonly cursor?: string }
}

const WITH_CURSORS: readonly unknown[] = ['newHeads', 'logs', 'transactionReceipts', 'stateChanges']
const TRY_AGAIN = -32005
/** About three minutes of retries against one gateway. */
const SUBSCRIBE_ATTEMPTS_MAX = 100
const BACKOFF_MS_MIN = 100
const BACKOFF_MS_MAX = 2_500
/** RFC 6455 §7.4.1. */
const MESSAGE_TOO_LONG = 1009
const TOO_LONG: RpcResponse = { error: { code: -32600, message: 'request too large for the gateway' } }
const TIMED_OUT: RpcResponse = { error: { code: -32002, message: 'request timed out: no gateway responded' } }
/** EIP-1193's "disconnected" error code. */
const CLOSED: RpcResponse = { error: { code: 4900, message: 'the connection was closed' } }
const CHANGES_LOST: RpcResponse = {
  error: { code: 4900, message: 'connection lost: filter changes may be missing' },
}
/** Liveness probe. It fails on a gateway that is partitioned from its cluster. */
const PROBE = '{"jsonrpc":"2.0","id":0,"method":"eth_blockNumber","params":[]}'

export class Connection {
  readonly #urls: readonly string[]
  readonly #options: ConnectionOptions
  readonly #pending = new Map<number, Call>()
  /** Local ids of the open subscriptions. They are stable across reconnects. */
  readonly #openIds = new Set<string>()
  /** Active subscriptions, keyed by the id that the current gateway assigned. */
  readonly #running = new Map<string, Subscription>()
  #socket: WebSocket | undefined
  /** The idle timer while connected, and the reconnect timer otherwise. */
  #timer: ReturnType<typeof setTimeout> | undefined
  #lastId = 0
  #losses = 0
  #lossesInARow = 0
  #isClosed = false

  /**
   * Starts connecting immediately.
   *
   * @param urls gateways of one cluster, tried round-robin
   * @throws TypeError if there is no URL, or one does not start with `ws://` or `wss://`
   */
  constructor(urls: string | readonly string[], options: ConnectionOptions = {}) {
    this.#urls = [urls].flat()
    if (this.#urls.length === 0 || !this.#urls.every((url) => /^wss?:\/\//.test(url) && URL.canParse(url)))
      throw new TypeError('expected one or more gateway URLs, such as ws://127.0.0.1:8545')
    this.#options = options
    this.#connect()
  }

  /** The gateway that is currently connected or being dialled. */
  get url(): string {
    return this.#urls[this.#losses % this.#urls.length] as string
  }

  /** Sends a request. Resolves with error -32002 on timeout, and with 4900 if the connection is closed. */
  request(method: string, params: unknown = []): Promise<RpcResponse> {
    if (this.#isClosed) return Promise.resolve(CLOSED)
    return new Promise((resolve) => {
      const id = this.#call(method, params, (response) => {
        clearTimeout(timer)
        resolve(response)
      })
      const timer = setTimeout(() => this.#settle(id, TIMED_OUT), this.#options.timeoutMs ?? 35_000)
    })
  }

  /**
   * Opens a subscription. Events start when a gateway first accepts it.
   *
   * @param params the parameters of `eth_subscribe`. They may include the `cursor` after which to start.
   * @returns the id to pass to `unsubscribe`
   */
  subscribe(params: readonly unknown[], listener: Listener): `0x${string}` {
    const id = `0x${(++this.#lastId).toString(16)}` as const
    this.#openIds.add(id)
    const { cursor } = Object(params[1]) as { cursor?: unknown }
    this.#sendSubscribe({ ...listener, id, params, cursor: typeof cursor === 'string' ? cursor : undefined })
    return id
  }

  /**
   * Cancels a subscription; no further events are delivered.
   *
   * @returns whether the subscription existed
   */
  unsubscribe(id: string): boolean {
    for (const [remoteId, subscription] of this.#running)
      if (subscription.id === id) this.#sendUnsubscribe(remoteId)
    return this.#openIds.delete(id)
  }

  close(): void {
    this.#isClosed = true
    this.#openIds.clear()
    this.#disconnect()
    for (const id of this.#pending.keys()) this.#settle(id, CLOSED)
  }

  #connect(): void {
    const socket = new WebSocket(this.url)
    this.#socket = socket
    socket.onopen = () => this.#pending.forEach(({ text }) => socket.send(text))
    socket.onmessage = ({ data }) => this.#onMessage(JSON.parse(data) as Message)
    socket.onclose = ({ code }) => {
      if (code === MESSAGE_TOO_LONG) this.#rejectLargest()
      this.#reconnect()
    }
    this.#resetIdleTimer()
  }

  /** Restarts the idle timer. It is needed because a gateway whose host has died never closes its sockets. */
  #resetIdleTimer(): void {
    const { silenceMs = 10_000 } = this.#options
    clearTimeout(this.#timer)
    this.#timer = setTimeout(() => {
      this.#send(PROBE)
      this.#timer = setTimeout(() => this.#reconnect(), silenceMs)
    }, silenceMs)
  }

  #reconnect(): void {
    if (this.#isClosed) return
    const { url } = this
    this.#disconnect()
    // The gateway may already have sent the response, in which case a retry would skip those changes.
    for (const [id, { method }] of this.#pending)
      if (method === 'eth_getFilterChanges') this.#settle(id, CHANGES_LOST)
    for (const subscription of this.#running.values()) {
      const [kind] = subscription.params
      // State changes begin with an event of their own, so nothing before it can be missing.
      if (hasCursors(subscription) && subscription.cursor === undefined && kind !== 'stateChanges')
        subscription.gap = new GapError(kind, 'the connection was lost before the first cursor')
      this.#sendSubscribe(subscription)
    }
    this.#running.clear()
    this.#losses++
    this.#timer = setTimeout(() => this.#connect(), backoffMs(this.#lossesInARow++))
    this.#options.onDisconnect?.(url)
  }

  #disconnect(): void {
    clearTimeout(this.#timer)
    const socket = this.#socket
    if (socket === undefined) return
    this.#socket = undefined
    socket.onopen = socket.onmessage = socket.onclose = null
    socket.close()
  }

  /** Fails the largest pending request, because resending it would close the next connection too. */
  #rejectLargest(): void {
    const [longest] = [...this.#pending].sort(([, a], [, b]) => b.text.length - a.text.length)
    if (longest !== undefined) this.#settle(longest[0], TOO_LONG)
  }

  #onMessage(message: Message): void {
    const { id, method, params } = message
    // A gateway that rejects every request and the probe is partitioned. Another one may be healthy.
    const isRejection = message.error?.code === TRY_AGAIN
    if (isRejection && id === 0 && this.#urls.length > 1) return this.#reconnect()
    this.#lossesInARow = 0
    if (!isRejection || id === 0) this.#resetIdleTimer()
    if (id !== undefined) return this.#settle(id, message)
    const subscription = params && this.#running.get(params.subscription)
    if (params === undefined || subscription === undefined) return
    if (params.error !== undefined) {
      this.#running.delete(params.subscription)
      return this.#restart(subscription, params.error)
    }
    subscription.cursor = params.cursor ?? subscription.cursor
    if (method === 'eth_subscription') subscription.onEvent(params.result, params.cursor)
  }

  /** Subscribes again at the head, because the gateway cannot continue after the cursor. */
  #restart(subscription: Subscription, { message }: RpcError): void {
    this.#sendSubscribe({
      ...subscription,
      cursor: undefined,
      gap: new GapError(subscription.params[0], message),
    })
  }

  /**
   * Sends `eth_subscribe`. Uses a callback because the first notification may arrive before a promise
   * continuation runs.
   */
  #sendSubscribe(subscription: Subscription, attempt = 0): void {
    if (!this.#openIds.has(subscription.id)) return
    const [kind, criteria] = subscription.params
    const losses = this.#losses
    const withCursor = [kind, { ...(criteria as object), cursor: subscription.cursor ?? true }]
    const params = hasCursors(subscription) ? withCursor : subscription.params
    this.#call('eth_subscribe', params, ({ result, error }) => {
      if (error === undefined) this.#onSubscribed(subscription, result as string)
      else if (error.code === TRY_AGAIN && attempt < SUBSCRIBE_ATTEMPTS_MAX)
        setTimeout(
          () => this.#sendSubscribe(subscription, losses === this.#losses ? attempt + 1 : 0),
          backoffMs(attempt),
        )
      else if (subscription.cursor !== undefined) this.#restart(subscription, error)
      else if (this.#openIds.delete(subscription.id))
        subscription.onError(new Error(`subscription rejected: ${error.message}`, { cause: error }))
    })
  }

  #onSubscribed({ gap, ...subscription }: Subscription, remoteId: string): void {
    if (!this.#openIds.has(subscription.id)) return this.#sendUnsubscribe(remoteId)
    this.#running.set(remoteId, subscription)
    if (gap !== undefined) subscription.onError(gap)
  }

  #sendUnsubscribe(remoteId: string): void {
    this.#running.delete(remoteId)
    this.#call('eth_unsubscribe', [remoteId], () => {})
  }

  #call(method: string, params: unknown, settle: Call['settle']): number {
    const id = ++this.#lastId
    const text = JSON.stringify({ jsonrpc: '2.0', id, method, params })
    this.#pending.set(id, { method, text, settle })
    this.#send(text)
    return id
  }

  #send(text: string): void {
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(text)
  }

  #settle(id: number, response: RpcResponse): void {
    const call = this.#pending.get(id)
    this.#pending.delete(id)
    call?.settle(response)
  }
}

function hasCursors({ params }: Subscription): boolean {
  return WITH_CURSORS.includes(params[0])
}

/** Exponential backoff with jitter, so that the callers of a restarted gateway do not all reconnect at once. */
function backoffMs(attempt: number): number {
  return Math.min(BACKOFF_MS_MAX, BACKOFF_MS_MIN * 2 ** attempt) * (0.5 + Math.random() / 2)
}
