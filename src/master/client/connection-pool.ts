/**
 * The connections for forwarded calls. Each carries one call at a time, as in HTTP/1.1, so that a call can be
 * paused or cancelled, or can fail for its size, without affecting another. `--max-forwarded-calls` limits
 * the concurrent calls, and so the number of connections.
 *
 * In geth, closing the connection ends a log search or an `eth_call`, but not a trace. The pool therefore
 * awaits a trace even if its caller has given up, so that the trace counts against that limit for as long as
 * the node works on it.
 */
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Timer } from '#base/io/clock.ts'
import type { MessageSink, Overflow, Throttle } from '#base/io/net/http.ts'
import * as limits from '#master/client-limits.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import { type CallTracker, createCallTracker, isResponseTooLarge, type RpcOutcome } from './calls.ts'
import { type ClientOptions, type ExecutionClientDeps, lost, post } from './client.ts'
import { assertIpcMethod } from './ipc-allowlist.ts'
import type { RequestCause } from './request-count.ts'
import { STREAMED_BYTES_MIN } from '#ethereum/rpc/client/large-responses.ts'

/** An idle connection closes after this time. */
const IDLE_MS = 30_000
/** How much of an abandoned call's response is still read, so that its connection can be reused. */
const DRAINED_BYTES_MAX = 64 * 1024
/**
 * How long a response may be paused or stalled. geth stops writing a response after 10 s, and may leave the
 * connection open.
 */
const PAUSED_MS_MAX = 9_000

export interface PooledCall {
  /**
   * The label under which the metrics count the request. Defaults to `check`, a request that accompanies a
   * caller's call.
   */
  readonly cause?: RequestCause
  /** Aborted when the caller has abandoned the call. */
  readonly signal?: AbortSignal
  /**
   * How long after its start an abandoned call is cancelled. Set it only if the node stops working on the
   * call when its connection closes.
   */
  readonly cancelAfterMs?: number | undefined
  /** Called for each piece of a response that is buffered. It may pause the reading. */
  readonly throttle?: Throttle
  /**
   * Opens the sink that takes a response of more than `STREAMED_BYTES_MIN` piece by piece, such as a spool.
   * The sink calls `onResult` when it ends. Without a sink, a call with such a response fails.
   */
  readonly overflow?: ((onResult: (result: unknown) => void) => MessageSink) | undefined
  /** While that sink is behind, returns a promise that resolves once it has caught up. Reading pauses until then. */
  readonly drained?: (() => Promise<void> | undefined) | undefined
}

interface Connection {
  readonly calls: CallTracker
  close(): void
  throttle?: Throttle | undefined
  overflow?: PooledCall['overflow']
  /** The JSON-RPC id of the call that the connection carries. */
  id?: number
  idleTimer?: Timer
}

type Deps = Pick<ExecutionClientDeps, 'clock' | 'http' | 'webSocket'> & {
  readonly onRequest?: (cause: RequestCause) => void
}

/** Sends calls to one node, each on a connection of its own. */
export class ConnectionPool {
  readonly #options: ClientOptions
  readonly #deps: Deps

  readonly #open = new Set<Connection>()
  /**
   * The idle connections. The most recently used one is last and is reused first, so that the others can
   * expire.
   */
  #idle: Connection[] = []
  #isClosed = false

  constructor(options: ClientOptions, deps: Deps) {
    this.#options = options
    this.#deps = deps
  }

  /**
   * Makes a call on an idle or a new connection.
   *
   * @throws Fault master/call-unsent if the call was not sent, master/response-dropped if its response was paused
   *   for too long, net/response-too-large, and as `ExecutionClient.request` does
   */
  async request(method: string, params: readonly unknown[], call: PooledCall = {}): Promise<RpcOutcome> {
    const { clock } = this.#deps
    const { signal, cancelAfterMs, throttle } = call
    if (this.#options.url.startsWith('ipc:')) assertIpcMethod(method)

    const connection = this.#idle.pop() ?? (await this.#connect())
    connection.idleTimer?.cancel()

    const cancel = (): void => this.#drop(connection, this.#lost('the call was cancelled'))
    const giveUp = (): void =>
      this.#drop(connection, new Fault('master/response-dropped', 'too many large responses are waiting'))

    // Apply backpressure to the response, with a timeout for each pause.
    let received = 0
    let paused: Timer | undefined
    let stalled: Timer | undefined
    connection.overflow = call.overflow
    connection.throttle = (bytes) => {
      // Stop reading a long response to an abandoned call. Even a trace may be cancelled now, because the
      // node has finished its work once the response begins to arrive.
      received += bytes
      if (received > DRAINED_BYTES_MAX && signal?.aborted) cancel()

      // Once a response is so large that it goes to the sink, pause it only while the sink is behind. Fail
      // the call if no further piece arrives in time, because geth may stop writing without closing the
      // connection, as it does after a long pause.
      if (received > STREAMED_BYTES_MIN) {
        const previous = stalled ?? paused
        previous?.cancel()
        stalled = clock.after(PAUSED_MS_MAX, () => this.#drop(connection, this.#lost('a response broke off')))
        return call.drained?.()
      }

      const resumed = throttle?.(bytes)
      if (resumed !== undefined) paused ??= clock.after(PAUSED_MS_MAX, giveUp)
      return resumed
    }

    // After `cancelAfterMs`, cancel the call as soon as its caller abandons it.
    const cancelIfAbandoned = (): void => {
      if (signal?.aborted) cancel()
      else signal?.addEventListener('abort', cancel)
    }
    const cancelTimer =
      cancelAfterMs === undefined ? undefined : clock.after(cancelAfterMs, cancelIfAbandoned)

    let isReusable = false
    try {
      if (this.#isClosed) throw notSent('the master is stopping')
      this.#deps.onRequest?.(call.cause ?? 'check')
      const outcome = await connection.calls.request(method, params)
      isReusable = paused === undefined && stalled === undefined
      return outcome
    } catch (error) {
      if (isResponseTooLarge(error)) throw new Fault('net/response-too-large', messageOf(error))

      const failedToConnect = (error as { cause?: { syscall?: unknown } }).cause?.syscall === 'connect'
      throw failedToConnect ? notSent(error) : error
    } finally {
      signal?.removeEventListener('abort', cancel)
      paused?.cancel()
      stalled?.cancel()
      cancelTimer?.cancel()
      connection.throttle = undefined
      connection.overflow = undefined

      if (isReusable && this.#open.has(connection)) this.#keep(connection)
      else this.#drop(connection)
    }
  }

  /** Closes all connections, and fails their calls. */
  close(): void {
    this.#isClosed = true
    for (const connection of this.#open) this.#drop(connection)
  }

  async #connect(): Promise<Connection> {
    const connection = /^https?:/.test(this.#options.url) ? this.#overHttp() : await this.#overSocket()
    this.#open.add(connection)
    return connection
  }

  /**
   * Creates a connection over HTTP. It has no socket of its own, because the HTTP client pools the sockets.
   */
  #overHttp(): Connection {
    const closed = new AbortController()
    const throttle: Throttle = (bytes) => connection.throttle?.(bytes)

    const calls = createCallTracker(this.#options, this.#deps.clock, async (text, id) => {
      connection.id = id
      const options = {
        ...this.#options,
        signal: closed.signal,
        throttle,
        overflow: this.#overflow(connection),
      }
      calls.receive(await post(this.#deps.http, options, text), id)
    })

    const connection: Connection = { calls, close: () => closed.abort(this.#lost()) }
    return connection
  }

  /** Opens a connection over WebSocket or IPC. */
  async #overSocket(): Promise<Connection> {
    const socket = await this.#deps.webSocket
      .connect(this.#options.url, {
        timeoutMs: limits.CONNECT_TIMEOUT_MS,
        messageBytesMax: STREAMED_BYTES_MIN,
      })
      .catch((cause: unknown) => Promise.reject(notSent(cause)))

    const calls = createCallTracker(this.#options, this.#deps.clock, async (text, id) => {
      connection.id = id
      if (!this.#open.has(connection)) throw notSent('the connection has closed')
      socket.send(text)
    })

    const connection: Connection = { calls, close: () => socket.close() }
    socket.onLost((cause) => this.#drop(connection, this.#lost(cause)))
    socket.onMessage(calls.receive, (bytes) => connection.throttle?.(bytes), this.#overflow(connection))
    return connection
  }

  /**
   * Returns the handler that passes a large response to the sink of the connection's current call. If the
   * sink fails, the call gets its error, and the rest of the response is not read.
   */
  #overflow(connection: Connection): Overflow {
    return () => {
      const sink = connection.overflow?.((result) => connection.calls.accept({ result }, connection.id))
      if (sink === undefined) throw new Fault('net/response-too-large', 'response too large')

      const attempt = (step: () => void): void => {
        try {
          if (this.#open.has(connection)) step()
        } catch (error) {
          this.#drop(connection, error)
        }
      }
      return { write: (piece) => attempt(() => sink.write(piece)), end: () => attempt(() => sink.end()) }
    }
  }

  /** Returns a connection to the pool, and starts its idle timer. */
  #keep(connection: Connection): void {
    connection.idleTimer = this.#deps.clock.after(IDLE_MS, () => this.#drop(connection))
    this.#idle.push(connection)
  }

  /** Closes a connection, and fails its call with `fault`. */
  #drop(connection: Connection, fault: unknown = this.#lost()): void {
    if (!this.#open.delete(connection)) return

    this.#idle = this.#idle.filter((other) => other !== connection)
    connection.idleTimer?.cancel()
    connection.calls.failAll(fault)
    connection.close()
  }

  #lost(cause?: unknown): Fault {
    return lost(redactUrl(this.#options.url), cause)
  }
}

function notSent(cause: unknown): Fault {
  return new Fault('master/call-unsent', messageOf(cause), {}, { cause })
}
