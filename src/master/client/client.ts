/**
 * JSON-RPC connection to an unmodified node (geth, reth, anvil …): sends calls and reports
 * whenever the head may have changed.
 *
 * With `ws://` or `ipc:PATH`, one connection carries everything. With `http://`, calls use HTTP, and heads
 * arrive over WebSocket if the node offers it, or else by polling. A lost connection fails the calls in
 * flight with `master/client-lost` and is reopened with backoff and jitter. Each new connection counts as a
 * new head, because heads may have been missed.
 */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { Clock } from '#base/io/clock.ts'
import type { HttpClient, Overflow, Throttle } from '#base/io/net/http.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { WebSocketClient, WebSocketConnection } from '#base/io/net/web-socket.ts'
import { redial } from '#cluster/net/redial.ts'
import * as limits from '#master/client-limits.ts'
import {
  type CallLimits,
  type CallTracker,
  createCallTracker,
  isResponseTooLarge,
  type ResultForm,
  type RpcOutcome,
  parseNotification,
  rejectionFault,
} from './calls.ts'
import { isRefusedPoll, pollHeads } from './poll-heads.ts'
import { readLargeMessage } from './large-messages.ts'
import { assertIpcMethod } from './ipc-allowlist.ts'
import { type SizeLimits, STREAMED_BYTES_MIN } from '#ethereum/rpc/client/large-responses.ts'
import { UNPARSED_BYTES_MIN } from '#ethereum/rpc/client/unparsed-response.ts'

/** The header in a `newHeads` notification, as the node has sent it. */
export interface AnnouncedHeader {
  readonly hash: string
  readonly parentHash?: unknown
  readonly gasUsed?: unknown
  readonly timestamp?: unknown
}

/** Called when the head may have changed, with the new head if the node has sent it. */
type OnHead = (announced?: AnnouncedHeader) => void

export interface ExecutionClient {
  /**
   * Calls a method and returns its result.
   *
   * @throws Fault master/client-lost, master/client-timeout, master/client-busy, or master/client-error if
   *   the node responds with a JSON-RPC error
   */
  call(method: string, params: readonly unknown[], form?: ResultForm): Promise<unknown>
  /** Like `call`, but returns a JSON-RPC error instead of throwing it, as forwarded calls require. */
  request(method: string, params: readonly unknown[], form?: ResultForm): Promise<RpcOutcome>
  /**
   * Sends a batch of `calls` calls to a method without parameters, and returns the outcome of the first. Resolves to
   * undefined over IPC, where nodes do not limit batches.
   */
  requestBatch?(method: string, calls: number): Promise<RpcOutcome | undefined>
  connected(): boolean
  /** Returns why the last connection ended, or undefined while connected. */
  disconnectReason?(): string | undefined
  /**
   * Returns for how long a call has been waiting while the node has responded to no call, if that is
   * measured.
   */
  silentMs?(): number
  /** Describes the current or last connection. Its `id` changes with each reconnect. */
  connection?(): { readonly id: number; readonly heads: 'subscription' | 'polling' }
  /**
   * Connects and stays connected until the signal is aborted. Calls `onHead` for each new head and each new
   * connection.
   */
  run(onHead: OnHead, signal: AbortSignal): Promise<void>
}

export interface ClientOptions extends CallLimits {
  /** ws(s)://, http(s):// or ipc:PATH. */
  readonly url: string
  /** The limits of responses that are parsed as they arrive. Without them, a response must fit the buffer. */
  readonly sizeLimits?: SizeLimits
}

export interface ExecutionClientDeps {
  readonly clock: Clock
  readonly random: Random
  readonly http: HttpClient
  /** Also used for `ipc:PATH`. */
  readonly webSocket: WebSocketClient
  readonly log: Logger
}

const ADDRESS = /^((http|ws)s?:\/\/|ipc:.)/

/**
 * Creates the connection to a node. Nothing is dialled until `run` is called.
 *
 * @throws Fault master/client-url if a URL has an unsupported scheme
 */
export function createExecutionClient(options: ClientOptions, deps: ExecutionClientDeps): ExecutionClient {
  const client = new ReconnectingClient(options, deps)

  // Return a plain object, because wrappers spread it to copy the methods that they do not change.
  return {
    call: (method, params, form) => client.call(method, params, form),
    request: (method, params, form) => client.request(method, params, form),
    requestBatch: (method, calls) => client.requestBatch(method, calls),
    connected: () => client.connected(),
    disconnectReason: () => client.disconnectReason(),
    connection: () => client.connection(),
    run: (onHead, signal) => client.run(onHead, signal),
  }
}

class ReconnectingClient implements ExecutionClient {
  readonly #options: ClientOptions
  readonly #deps: ExecutionClientDeps
  readonly #overHttp: boolean
  readonly #overIpc: boolean
  readonly #headsUrl: string
  /** The URLs for calls and for heads, with credentials redacted. */
  readonly #redactedUrl: string
  readonly #redactedHeadsUrl: string

  readonly #calls: CallTracker

  #socket: WebSocketConnection | undefined
  /** The error of an oversized response that has closed the connection. It is kept until the next dial ends. */
  #oversized: unknown
  /** True while heads are polled and the last poll succeeded. */
  #polled = false
  #isSubscribed = false
  /** While heads are polled, the time at which the WebSocket is tried again. */
  #redialAtMs = Number.NEGATIVE_INFINITY
  #disconnectReason: string | undefined
  /** The number of connections so far, which is also the ID of the current one. */
  #connections = 0

  constructor(options: ClientOptions, deps: ExecutionClientDeps) {
    this.#options = options
    this.#deps = deps

    this.#overHttp = /^https?:/.test(options.url)
    this.#overIpc = options.url.startsWith('ipc:')
    this.#headsUrl = options.url.replace(/^http/, 'ws')
    this.#redactedUrl = redactUrl(options.url)
    this.#redactedHeadsUrl = redactUrl(this.#headsUrl)

    if (!ADDRESS.test(options.url))
      throw new Fault(
        'master/client-url',
        `invalid node URL ${this.#redactedUrl}: use ipc:PATH, ws://… or http://…`,
        { client: this.#redactedUrl },
      )

    this.#calls = createCallTracker(options, deps.clock, async (text, id) => {
      if (this.#overHttp) {
        const onText = (response: string): void => this.#calls.receive(response, id)
        const overflow = this.#overflow(onText, id)
        const bufferedBytesMax = this.#calls.wantsUnparsed(id) ? UNPARSED_BYTES_MIN : undefined
        onText(await post(deps.http, { ...options, overflow, bufferedBytesMax }, text))
        return
      }

      if (this.#socket === undefined) throw lost(this.#redactedUrl, this.#oversized)
      this.#socket.send(text)
    })
  }

  async call(method: string, params: readonly unknown[], form?: ResultForm): Promise<unknown> {
    const outcome = await this.request(method, params, form)
    if ('result' in outcome) return outcome.result
    throw rejectionFault(method, outcome.error)
  }

  async request(method: string, params: readonly unknown[], form?: ResultForm): Promise<RpcOutcome> {
    if (this.#overIpc) assertIpcMethod(method)
    return this.#calls.request(method, params, { form })
  }

  async requestBatch(method: string, calls: number): Promise<RpcOutcome | undefined> {
    return this.#overIpc ? undefined : this.#calls.request(method, [], { batchCalls: calls })
  }

  connected(): boolean {
    return this.#socket !== undefined || this.#polled
  }

  disconnectReason(): string | undefined {
    return this.connected() ? undefined : this.#disconnectReason
  }

  connection(): { readonly id: number; readonly heads: 'subscription' | 'polling' } {
    return { id: this.#connections, heads: this.#isSubscribed ? 'subscription' : 'polling' }
  }

  run(onHead: OnHead, signal: AbortSignal): Promise<void> {
    const connect = (): Promise<void> =>
      this.#overHttp ? this.#subscribeOrPoll(onHead, signal) : this.#subscribeHeads(onHead, signal)
    return redial(connect, { ...this.#deps, onFailure: ({ message }) => this.#onLost(message) }, signal)
  }

  /** Returns the handler of large responses, such as a witness, a block or its receipts. */
  #overflow(onText: (text: string) => void, id?: number): Overflow | undefined {
    const { sizeLimits } = this.#options
    return sizeLimits && (() => readLargeMessage({ calls: this.#calls, onText, sizeLimits, id }))
  }

  /** Subscribes to heads over WebSocket or IPC. Runs until the connection ends. */
  async #subscribeHeads(onHead: OnHead, signal: AbortSignal): Promise<void> {
    const readsLargeMessages = !this.#overHttp && this.#options.sizeLimits !== undefined
    const connection = await this.#deps.webSocket
      .connect(this.#headsUrl, {
        timeoutMs: limits.CONNECT_TIMEOUT_MS,
        messageBytesMax: readsLargeMessages ? UNPARSED_BYTES_MIN : limits.RESPONSE_BYTES_MAX,
      })
      .finally(() => (this.#oversized = undefined))

    try {
      if (signal.aborted) return
      this.#socket = connection

      // If calls use HTTP, count this WebSocket as a connection only once the subscription works, so that a
      // refusal does not interrupt the polling.
      if (!this.#overHttp) this.#onConnected()

      const calls = this.#overHttp ? headCalls(connection, this.#options, this.#deps) : this.#calls
      const onSubscribed = (refusal: string | undefined): void => this.#onSubscribed(refusal)
      await listen(connection, calls, {
        url: this.#redactedHeadsUrl,
        onHead,
        onSubscribed,
        overflow: readsLargeMessages ? this.#overflow((text) => calls.receive(text)) : undefined,
        signal,
      })
    } catch (error) {
      if (isResponseTooLarge(error)) {
        this.#oversized = (error as Fault).cause
        const fields = { client: this.#redactedHeadsUrl, reason: messageOf(this.#oversized) }
        this.#deps.log.warn('node response is over the size limit; reconnecting', fields)
      }
      throw error
    } finally {
      this.#socket = undefined
      this.#isSubscribed = false
      if (!this.#overHttp) this.#calls.failAll(lost(this.#redactedUrl, this.#oversized))
      connection.close()
    }
  }

  #onConnected(): void {
    this.#polled = false
    this.#connections++
    this.#deps.log.info('connected to the node', { client: this.#redactedHeadsUrl })
  }

  /**
   * Handles the node's response to `eth_subscribe`. If the node refuses on a connection that also carries
   * calls, the connection stays open. The master then finds new heads with its regular poll
   * (`poll-client.ts`).
   *
   * @throws Fault master/no-heads if the node refuses and polling over HTTP can take over
   */
  #onSubscribed(refusal: string | undefined): void {
    this.#isSubscribed = refusal === undefined
    if (refusal === undefined) {
      if (this.#overHttp) this.#onConnected()
      return
    }

    const client = this.#redactedHeadsUrl
    if (this.#overHttp)
      throw new Fault('master/no-heads', `cannot subscribe to newHeads at ${client}: ${refusal}`, {})

    this.#deps.log.info('node refuses to announce heads; polling for them', {
      client,
      reason: refusal,
    })
  }

  /** Subscribes to heads if possible. Otherwise polls, and retries the WebSocket periodically. */
  async #subscribeOrPoll(onHead: OnHead, signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#deps

    const subscribeError =
      clock.nowMs() < this.#redialAtMs
        ? undefined
        : await trySubscribe((onHeads) => this.#subscribeHeads(onHeads, signal), onHead)

    // The subscription has failed or is not due, so poll. Its next attempt is scheduled at the first response.
    let hasResponded = false
    const onResponse = (): void => {
      if (subscribeError !== undefined && !hasResponded) {
        this.#redialAtMs = clock.nowMs() + limits.WEB_SOCKET_RETRY_MS
        if (!this.#polled)
          log.info('node has no WebSocket subscription; polling for heads', {
            client: this.#redactedUrl,
            reason: subscribeError,
          })
      }

      if (!this.#polled) this.#connections++
      hasResponded = true
      this.#polled = true
    }

    try {
      const call: ExecutionClient['call'] = (method, params) => this.call(method, params)
      const shouldContinue = (): boolean => clock.nowMs() < this.#redialAtMs
      await pollHeads({ call, onResponse, onHead, shouldContinue }, clock, signal)
    } catch (error) {
      // A node that has rejected every poll so far would never count as connected, and a starting master
      // would wait for it forever. Report a head anyway, so that the master tries to identify the node, and
      // diagnoses why it fails.
      if (this.#connections === 0 && isRefusedPoll(error)) onHead()
      this.#polled = false
      throw error
    }
  }

  #onLost(reason: string): void {
    this.#disconnectReason = reason
    this.#deps.log.debug('no connection to the node', {
      client: this.#redactedHeadsUrl,
      reason,
    })
  }
}

interface HeadListener {
  readonly url: string
  readonly onHead: OnHead
  /** Called with the node's response to the subscription: undefined, or why it refused. */
  readonly onSubscribed: (refusal: string | undefined) => void
  readonly overflow: Overflow | undefined
  readonly signal: AbortSignal
}

/**
 * Subscribes to `newHeads` and reports them until the signal is aborted.
 *
 * @throws Fault master/client-lost, master/no-heads
 */
async function listen(
  connection: WebSocketConnection,
  calls: CallTracker,
  { url, onHead, onSubscribed, overflow, signal }: HeadListener,
): Promise<void> {
  const { promise: ended, reject: fail } = Promise.withResolvers<never>()
  connection.onLost((cause) => fail(lost(url, cause)))

  const onText = (text: string): void => {
    const notification = parseNotification(text)
    if (notification === undefined) return calls.receive(text)

    const header = notification.result as AnnouncedHeader | null | undefined
    onHead(typeof header?.hash === 'string' ? header : undefined)
  }
  connection.onMessage(onText, undefined, overflow)

  const subscribed = await orAborted(
    Promise.race([ended, calls.request('eth_subscribe', ['newHeads'])]),
    signal,
  )
  if (subscribed === undefined) return
  if ('error' in subscribed) onSubscribed(subscribed.error.message)
  else onSubscribed(subscribed.result === null ? 'it returned null' : undefined)

  // Report a new head now, because heads may have been missed while there was no connection.
  onHead()
  await orAborted(ended, signal)
}

/**
 * Runs `connect` and returns why the subscription could not be set up, or undefined if it ran until the
 * signal was aborted.
 *
 * @throws the error that ended a connection which had delivered heads
 */
async function trySubscribe(
  connect: (onHead: OnHead) => Promise<void>,
  onHead: OnHead,
): Promise<string | undefined> {
  let hasDeliveredHeads = false
  try {
    await connect((announced) => {
      hasDeliveredHeads = true
      onHead(announced)
    })
    return undefined
  } catch (error) {
    if (hasDeliveredHeads || faultCode(error) === undefined) throw error
    return messageOf(error)
  }
}

/**
 * Creates the call tracker for the WebSocket of a node whose calls use HTTP. It carries only the
 * `eth_subscribe` call.
 */
function headCalls(
  connection: WebSocketConnection,
  options: ClientOptions,
  deps: ExecutionClientDeps,
): CallTracker {
  return createCallTracker(options, deps.clock, async (text) => connection.send(text))
}

/**
 * Sends a call over HTTP, and returns the text of its response.
 *
 * @throws Fault master/client-busy, master/client-lost, and as `HttpClient.request` does
 */
export async function post(
  http: HttpClient,
  options: ClientOptions & {
    readonly signal?: AbortSignal
    readonly throttle?: Throttle
    readonly overflow?: Overflow | undefined
    /** The size above which a successful response goes to `overflow`. */
    readonly bufferedBytesMax?: number | undefined
  },
  text: string,
): Promise<string> {
  const response = await http.request(options.url, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: text,
    timeoutMs: options.timeoutMs,
    responseBytesMax: options.overflow
      ? (options.bufferedBytesMax ?? STREAMED_BYTES_MIN)
      : limits.RESPONSE_BYTES_MAX,
    signal: options.signal,
    throttle: options.throttle,
    overflow: options.overflow,
  })

  const body = new TextDecoder().decode(response.body)
  const { status } = response
  if (status === 429)
    throw new Fault('master/client-busy', 'the node limits the rate of requests (HTTP status 429)')

  // Treat a proxy's error page as a lost connection, because it is no response of the node. Do not quote the
  // page, which may echo an API key from the URL.
  if (status !== 200 && !body.includes('"jsonrpc"'))
    throw lost(redactUrl(options.url), `HTTP status ${status}`, { status })

  return body
}

/** Creates the fault for a connection that has ended. `url` must be redacted. */
export function lost(url: string, cause?: unknown, detail: { readonly status?: number } = {}): Fault {
  const reason = cause === undefined ? '' : `: ${messageOf(cause)}`
  return new Fault(
    'master/client-lost',
    `no connection to the node at ${url}${reason}`,
    { url, ...detail },
    { cause },
  )
}
