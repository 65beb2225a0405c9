/**
 * The connection to an unmodified execution client (geth, reth, anvil …): calls, and a notice each time its head may have moved. Everything goes
 * over one WebSocket, or over the client's Unix socket (`ipc:PATH`). With an http:// address calls go over HTTP, and heads come by WebSocket if the client has one, or by polling. A lost
 * connection fails the calls in flight with `master/client-lost`, and is opened again with backoff and jitter. Each new connection counts as a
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

/** @param announced the hash of the new head, if the client has named it */
type OnNews = (announced?: string) => void

export interface ExecutionClient {
  /** The result of a call.
   *  @throws Fault master/client-lost, master/client-timeout, master/client-busy, master/client-error (the client's own refusal) */
  call(method: string, params: readonly unknown[]): Promise<unknown>
  /** As `call`, but a refusal by the client is an outcome: for calls of gateways. */
  ask(method: string, params: readonly unknown[]): Promise<RpcOutcome>
  connected(): boolean
  /** What ended the last connection; undefined while there is one. */
  whyLost?(): string | undefined
  /** Connects and stays connected until the signal is aborted. `onNews` runs at each new head and each new connection. */
  run(onNews: OnNews, signal: AbortSignal): Promise<void>
}

export interface ClientOptions {
  /** ws(s)://, http(s):// or ipc:PATH. */
  readonly url: string
  /** ws(s):// or ipc:PATH, if `url` is http(s):// and heads come from another address. */
  readonly headsUrl?: string | undefined
  readonly timeoutMs: number
}

export interface ClientCollaborators {
  readonly clock: Clock
  readonly random: Random
  readonly http: HttpClient
  /** For `ipc:PATH` too. */
  readonly webSocket: WebSocketClient
  readonly log: Logger
}

const ADDRESS = /^((http|ws)s?:\/\/|ipc:.)/
const HEADS_ADDRESS = /^(wss?:\/\/|ipc:.)/

/** @throws Fault master/client-url */
export function createExecutionClient(options: ClientOptions, parts: ClientCollaborators): ExecutionClient {
  const overHttp = /^https?:/.test(options.url)
  const headsUrl = options.headsUrl ?? options.url.replace(/^http/, 'ws')
  const [shown, shownHeads] = [withoutSecrets(options.url), withoutSecrets(headsUrl)]
  if (!ADDRESS.test(options.url) || !HEADS_ADDRESS.test(headsUrl))
    throw new Fault(
      'master/client-url',
      `an execution client is reached at ipc:PATH, ws://… or http://…, and its heads at ipc:PATH or ws://…; not at ${shown}`,
      { client: shown, heads: shownHeads },
    )
  let socket: WebSocketConnection | undefined
  /** Set from the moment an oversized response closes the connection until the next attempt to connect ends. */
  let oversized: unknown
  /** Heads are being polled, and the last poll was answered. */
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
    throw new Fault('master/client-error', `the execution client refused ${method}: ${message}`, {
      method,
      code,
    })
  }
  /** Lasts as long as the connection. */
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
  /** A client that gives no heads by WebSocket is polled, and dialled again now and then. */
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
          parts.log.info('no WebSocket there: heads are polled', { client: shown, reason: refusal })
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

/** Hears new heads until the signal is aborted. @throws Fault master/client-lost, master/no-heads */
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
    throw new Fault('master/no-heads', `${url} gives no new heads: ${subscribed.error.message}`, {})
  onNews()
  await orAborted(ended, signal)
}

/**
 * The reason why the client sends no heads; undefined if it did until the signal was aborted.
 * @throws the end of a connection that sent heads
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

/** Repeats `connect`, which lasts as long as its connection. After a connection that held, the pauses are short again. */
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

/** The socket of an HTTP client carries one call only, the subscription. */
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
  // The page of a proxy says nothing about a block. It is not quoted, because it may repeat a key from the URL.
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
