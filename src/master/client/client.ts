/**
 * JSON-RPC connection to an unmodified execution client (geth, reth, anvil …): sends calls and reports
 * whenever the head may have changed.
 *
 * With `ws://` or `ipc:PATH`, one connection carries everything. With `http://`, calls use HTTP, and heads
 * arrive over WebSocket if the client offers it, or else by polling. A lost connection fails the calls in
 * flight with `master/client-lost` and is reopened with backoff and jitter. Each new connection counts as a
 * new head, because heads may have been missed.
 */
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { withoutSecrets } from '#lib/shown-url.ts'
import { orAborted } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { WebSocketClient, WebSocketConnection } from '#io/net/web-socket.ts'
import * as limits from '#master/client-limits.ts'
import { type Calls, createCalls, isResponseTooLarge, type RpcOutcome, notificationIn } from './calls.ts'
import { pollHeads } from './poll-heads.ts'
import { checkSocketMethod } from './socket-methods.ts'

/** Called when the head may have changed. `announced` is the new head's hash, if the client sent it. */
type OnNews = (announced?: string) => void

export interface ExecutionClient {
  /**
   * Calls a method and returns its result.
   *
   * @throws Fault master/client-lost, master/client-timeout, master/client-busy, or master/client-error if
   *   the client responds with a JSON-RPC error
   */
  call(method: string, params: readonly unknown[]): Promise<unknown>
  /** Like `call`, but returns a JSON-RPC error instead of throwing it, as forwarded calls require. */
  ask(method: string, params: readonly unknown[]): Promise<RpcOutcome>
  connected(): boolean
  /** Returns why the last connection ended, or undefined while connected. */
  whyLost?(): string | undefined
  /**
   * Connects and stays connected until the signal is aborted. Calls `onHead` for each new head and each new
   * connection.
   */
  run(onNews: OnNews, signal: AbortSignal): Promise<void>
}

export interface ClientOptions {
  /** ws(s)://, http(s):// or ipc:PATH. */
  readonly url: string
  /** ws(s):// or ipc:PATH, if `url` is http(s):// and heads come from a different endpoint. */
  readonly headsUrl?: string | undefined
  readonly timeoutMs: number
}

export interface ClientCollaborators {
  readonly clock: Clock
  readonly random: Random
  readonly http: HttpClient
  /** Also used for `ipc:PATH`. */
  readonly webSocket: WebSocketClient
  readonly log: Logger
}

const ADDRESS = /^((http|ws)s?:\/\/|ipc:.)/
const HEADS_ADDRESS = /^(wss?:\/\/|ipc:.)/

/**
 * Creates the connection to an execution client. Nothing is dialled until `run` is called.
 *
 * @throws Fault master/client-url if a URL has an unsupported scheme
 */
export function createExecutionClient(options: ClientOptions, parts: ClientCollaborators): ExecutionClient {
  const overHttp = /^https?:/.test(options.url)
  const headsUrl = options.headsUrl ?? options.url.replace(/^http/, 'ws')
  const [shown, shownHeads] = [withoutSecrets(options.url), withoutSecrets(headsUrl)]
  if (!ADDRESS.test(options.url) || !HEADS_ADDRESS.test(headsUrl))
    throw new Fault(
      'master/client-url',
      `invalid execution client URL ${shown}: use ipc:PATH, ws://… or http://… for calls, and ipc:PATH or ws://… for heads`,
      { client: shown, heads: shownHeads },
    )
  let socket: WebSocketConnection | undefined
  /** Set from the moment an oversized response closes the connection until the next attempt to connect ends. */
  let oversized: unknown
  /** True while heads are polled and the last poll succeeded. */
  let polled = false
  const calls = createCalls(options.timeoutMs, parts.clock, async (text, id) => {
    if (overHttp) calls.receive(await post(parts.http, options, text), id)
    else if (socket === undefined) throw lost(shown, oversized)
    else socket.send(text)
  })
  const isSocket = options.url.startsWith('ipc:')
  const ask = async (method: string, params: readonly unknown[]): Promise<RpcOutcome> => {
    if (isSocket) checkSocketMethod(method)
    return calls.ask(method, params)
  }
  const call = async (method: string, params: readonly unknown[]): Promise<unknown> => {
    const outcome = await ask(method, params)
    if ('result' in outcome) return outcome.result
    const { code, message } = outcome.error
    throw new Fault('master/client-error', `the execution client rejected ${method}: ${message}`, {
      method,
      code,
    })
  }
  /** Subscribes to heads over WebSocket or IPC. Runs until the connection ends. */
  const bySocket = async (onNews: OnNews, signal: AbortSignal): Promise<void> => {
    const connection = await parts.webSocket
      .connect(headsUrl, {
        timeoutMs: limits.CONNECT_TIMEOUT_MS,
        messageBytesMax: limits.RESPONSE_BYTES_MAX,
      })
      .finally(() => (oversized = undefined))
    try {
      if (signal.aborted) return
      socket = connection
      polled = false
      parts.log.info('connected to the execution client', { client: shownHeads })
      await listen(connection, overHttp ? headCalls(connection, options, parts) : calls, {
        url: shownHeads,
        onNews,
        signal,
      })
    } catch (thrown) {
      if (isResponseTooLarge(thrown)) {
        oversized = (thrown as Fault).cause
        const fields = { client: shownHeads, limitBytes: limits.RESPONSE_BYTES_MAX }
        parts.log.warn('execution client response is over the size limit; reconnecting', fields)
      }
      throw thrown
    } finally {
      socket = undefined
      if (!overHttp) calls.loseAll(lost(shown, oversized))
      connection.close()
    }
  }
  let dialAgainMs = Number.NEGATIVE_INFINITY
  /** Subscribes to heads if possible. Otherwise polls, and retries the WebSocket periodically. */
  const bySocketOrPoll = async (onNews: OnNews, signal: AbortSignal): Promise<void> => {
    const refusal =
      parts.clock.nowMs() < dialAgainMs
        ? undefined
        : await refusalOf((onHeads) => bySocket(onHeads, signal), onNews)
    let answered = false
    const onAnswer = (): void => {
      if (refusal !== undefined && !answered) {
        dialAgainMs = parts.clock.nowMs() + limits.DIAL_AGAIN_MS
        if (!polled)
          parts.log.info('execution client has no WebSocket subscription; polling for heads', {
            client: shown,
            reason: refusal,
          })
      }
      answered = true
      polled = true
    }
    try {
      const goOn = (): boolean => parts.clock.nowMs() < dialAgainMs
      await pollHeads({ call, onAnswer, onNews, goOn }, parts.clock, signal)
    } catch (thrown) {
      polled = false
      throw thrown
    }
  }
  const connected = (): boolean => socket !== undefined || polled
  let whyLost: string | undefined
  const onLost = (why: string): void => {
    whyLost = why
    parts.log.debug('no connection to the execution client', { client: shownHeads, reason: why })
  }
  return {
    ask,
    call,
    connected,
    whyLost: () => (connected() ? undefined : whyLost),
    run: (onNews, signal) =>
      overHttp && options.headsUrl === undefined
        ? keepConnected(() => bySocketOrPoll(onNews, signal), onLost, parts, signal)
        : keepConnected(() => bySocket(onNews, signal), onLost, parts, signal),
  }
}

/**
 * Subscribes to `newHeads` and reports them until the signal is aborted.
 *
 * @throws Fault master/client-lost, master/no-heads
 */
async function listen(
  connection: WebSocketConnection,
  calls: Calls,
  { url, onNews, signal }: { readonly url: string; readonly onNews: OnNews; readonly signal: AbortSignal },
): Promise<void> {
  const { promise: ended, reject: fail } = Promise.withResolvers<never>()
  connection.onLost((cause) => fail(lost(url, cause)))
  connection.onMessage((text) => {
    const notification = notificationIn(text)
    if (notification === undefined) return calls.receive(text)
    const hash = (notification.result as { readonly hash?: unknown } | null | undefined)?.hash
    onNews(typeof hash === 'string' ? hash : undefined)
  })
  const subscribed = await orAborted(Promise.race([ended, calls.ask('eth_subscribe', ['newHeads'])]), signal)
  if (subscribed !== undefined && 'error' in subscribed)
    throw new Fault(
      'master/no-heads',
      `cannot subscribe to newHeads at ${url}: ${subscribed.error.message}`,
      {},
    )
  onNews()
  await orAborted(ended, signal)
}

/**
 * Runs `connect` and returns why the subscription could not be set up, or undefined if it ran until the
 * signal was aborted.
 *
 * @throws the error that ended a connection which had delivered heads
 */
async function refusalOf(
  connect: (onNews: OnNews) => Promise<void>,
  onNews: OnNews,
): Promise<string | undefined> {
  let gaveHeads = false
  try {
    await connect((announced) => {
      gaveHeads = true
      onNews(announced)
    })
    return undefined
  } catch (thrown) {
    if (gaveHeads || faultCode(thrown) === undefined) throw thrown
    return messageOf(thrown)
  }
}

/**
 * Calls `connect`, which runs as long as its connection, in a loop with exponential backoff and jitter. A
 * long-lived connection resets the backoff.
 */
export async function keepConnected(
  connect: () => Promise<void>,
  onLost: (why: string) => void,
  { clock, random }: Pick<ClientCollaborators, 'clock' | 'random'>,
  signal: AbortSignal,
): Promise<void> {
  let pauseMs = limits.RECONNECT_MS_MIN
  while (!signal.aborted) {
    const startedMs = clock.nowMs()
    try {
      await connect()
    } catch (thrown) {
      if (signal.aborted) return
      if (faultCode(thrown) === undefined) throw thrown
      onLost(messageOf(thrown))
    }
    if (clock.nowMs() - startedMs > limits.RECONNECT_MS_MAX) pauseMs = limits.RECONNECT_MS_MIN
    await clock.sleep(pauseMs * (0.75 + random.unit() / 2), signal).catch(() => {})
    pauseMs = Math.min(2 * pauseMs, limits.RECONNECT_MS_MAX)
  }
}

/** Creates the call tracker for an HTTP client's WebSocket, which carries only the `eth_subscribe` call. */
function headCalls(
  connection: WebSocketConnection,
  options: ClientOptions,
  parts: ClientCollaborators,
): Calls {
  return createCalls(options.timeoutMs, parts.clock, async (text) => connection.send(text))
}

async function post(http: HttpClient, options: ClientOptions, text: string): Promise<string> {
  const response = await http.request(options.url, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: text,
    timeoutMs: options.timeoutMs,
    responseBytesMax: limits.RESPONSE_BYTES_MAX,
  })
  const body = new TextDecoder().decode(response.body)
  // A proxy's error page says nothing about a block. Do not quote it: it may echo an API key from the URL.
  if (response.status !== 200 && !body.includes('"jsonrpc"'))
    throw lost(withoutSecrets(options.url), `HTTP status ${response.status}`)
  return body
}

function lost(url: string, cause?: unknown): Fault {
  const why = cause === undefined ? '' : `: ${messageOf(cause)}`
  return new Fault(
    'master/client-lost',
    `no connection to the execution client at ${url}${why}`,
    { url },
    { cause },
  )
}
