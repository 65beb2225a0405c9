/**
 * The feed host: the only process that writes the feed's log on its disk. Other processes append and read
 * through it, over authenticated connections.
 *
 * A client can also open a tail, for which the host pushes records as they are appended. The host applies
 * backpressure: it sends at most one window (`TAIL_WINDOW_BYTES`) more than the client has acknowledged, so a
 * slow reader costs no memory.
 */
import { assert } from '#base/lib/assert.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import {
  decodeToHost,
  encodeFromHost,
  type FromHost,
  TAIL_WINDOW_BYTES,
  type ToHost,
} from '#cluster/feed/client/feed-host-protocol.ts'
import type { HandshakeDeps } from '#cluster/net/handshake.ts'
import type { Caller, ServerIdentity } from '#cluster/net/handshake-machine.ts'
import { type ListenAt, listenForServices } from '#cluster/net/listen.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import type { Connection, Listener, Transport } from '#base/io/net/transport.ts'
import { FEED_HOST_VERSIONS } from '#cluster/net/versions.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import type { SegmentedLog } from '#base/io/record-log/segmented-log.ts'
import { feedHostLimits } from './limits.ts'

/** Cap of one read response, even if the client requests more. */
export const READ_BYTES_MAX = 8 * 1024 * 1024
/** Size of one push to a tailing client. */
const PUSH_BYTES_MAX = 1024 * 1024
/**
 * Limit on the send queue of one connection. Above it, disk reads for that connection pause until the queue
 * drains.
 */
export const QUEUED_BYTES_MAX = 4 * 1024 * 1024
/** Outstanding requests per connection; more close it with `feed/overloaded`. */
const REQUESTS_MAX = 4_096
const CLIENTS_MAX = feedHostLimits.feedConnectionsMax.value
/** Concurrent tails per connection; more fail with `feed/overloaded`. */
const TAILS_PER_CONNECTION_MAX = 16

export interface FeedHostOptions {
  /** The cluster's name. A caller that names a different cluster in its handshake is rejected. */
  readonly cluster?: string | undefined
  readonly listen: ListenAt
  /** The secret of callers that append and read; undefined if all are on this machine. */
  readonly secret: string | undefined
  /**
   * The secret of callers that may also trim, which deletes the oldest records. Without it no caller may
   * trim.
   */
  readonly trimSecret: string | undefined
}

export interface FeedHostDeps extends HandshakeDeps {
  readonly log: SegmentedLog
  readonly transport: Transport
  readonly logger: Logger
  readonly meter: Meter
}

interface ClientDeps extends FeedHostDeps {
  /** Reads the records of one push. */
  readonly readTail: (from: number) => Promise<readonly LogRecord[]>
}

/**
 * Starts serving `deps.log` at `options.listen`: the `feed` service for appends and reads, and the `trim`
 * service if a trim secret is set.
 *
 * @throws Fault handshake/secret-required, net/port-in-use, net/listen-failed
 */
export async function startFeedHost(
  options: FeedHostOptions,
  deps: FeedHostDeps,
): Promise<Omit<Listener, 'stopListening'>> {
  const metrics = {
    appended: deps.meter.counter('drover_feed_host_records_appended_total', 'Records appended to the log.'),
    bytes: deps.meter.counter('drover_feed_host_appended_bytes_total', 'Bytes appended to the log.'),
    connections: deps.meter.gauge('drover_feed_host_connections', 'Open client connections.'),
  }

  // Serve the tails that are up to date from a copy of the last append, so that each costs no read of the disk.
  let newest: readonly LogRecord[] = []
  const readTail: ClientDeps['readTail'] = async (from) =>
    newest[0]?.position === from ? newest : deps.log.read(from, { maxBytes: PUSH_BYTES_MAX })

  const clients = new Set<Client>()
  const take = (connection: Connection, caller: Caller): void => {
    if (clients.size >= CLIENTS_MAX) {
      deps.logger.warn('rejected feed client: too many connections', {
        peer: connection.peer,
        max: CLIENTS_MAX,
      })
      connection.close()
      return
    }

    const client = new Client(connection, caller, { ...deps, readTail }, (records, bytes) => {
      metrics.appended.add(records)
      metrics.bytes.add(bytes)
    })
    clients.add(client)
    metrics.connections.set(clients.size)

    connection.onLost((cause) => {
      client.end(cause)
      clients.delete(client)
      metrics.connections.set(clients.size)
    })
    connection.onMessage((bytes) => client.onMessage(bytes))
  }

  const listener = await listenForServices(options.listen, serverIdentityOf(options, deps.log), {
    ...deps,
    take,
  })
  const stopPushing = deps.log.onAppend((bytes, records) => {
    const kept = bytes <= PUSH_BYTES_MAX ? records : []
    newest = kept.map(({ position, bytes }) => ({ position, bytes: new Uint8Array(bytes) }))
    for (const client of clients) client.push()
  })

  return {
    address: listener.address,
    async close() {
      stopPushing()
      await listener.close()
    },
  }
}

/** Returns what the host presents in a handshake: its services with their secrets, and the log's identity. */
function serverIdentityOf(
  { secret, trimSecret, cluster }: FeedHostOptions,
  log: SegmentedLog,
): ServerIdentity {
  const trim = trimSecret === undefined ? undefined : { versions: FEED_HOST_VERSIONS, secret: trimSecret }
  return {
    name: 'the feed host',
    cluster,
    services: { feed: { versions: FEED_HOST_VERSIONS, secret }, ...(trim && { trim }) },
    about: () => utf8(log.identity()),
  }
}

/** The host's side of a client's `tail` call. */
interface Tail {
  /** The position of the next record to send. */
  next: number
  /** Bytes sent and not acknowledged. */
  inFlightBytes: number
  isPushing: boolean
  /** Set if, since the last read, the log may have grown or the window may have opened. */
  mayHaveMore: boolean
}

/** Serves the requests and tails of one connection. */
class Client {
  readonly #connection: Connection
  readonly #caller: Caller
  readonly #deps: ClientDeps
  readonly #tails = new Map<number, Tail>()
  /** Is called after each append, for the metrics. */
  readonly #appended: (records: number, bytes: number) => void

  #requests = 0
  #sendQueue: Promise<void> = Promise.resolve()
  #ended = false

  constructor(
    connection: Connection,
    caller: Caller,
    deps: ClientDeps,
    appended: (records: number, bytes: number) => void,
  ) {
    this.#connection = connection
    this.#caller = caller
    this.#deps = deps
    this.#appended = appended
  }

  /**
   * Handles a message from the client.
   *
   * @throws Fault feed/protocol, feed/overloaded, both of which close the connection
   */
  onMessage(bytes: Uint8Array): void {
    const message = decodeToHost(bytes)
    if (message.kind === 'stopTail') {
      this.#tails.delete(message.id)
      return
    }
    if (message.kind === 'acknowledge') {
      this.#acknowledge(message.id, message.bytes)
      return
    }

    if (this.#requests >= REQUESTS_MAX)
      throw new Fault(
        'feed/overloaded',
        `too many concurrent requests: the limit is ${REQUESTS_MAX} per connection`,
      )
    void this.#handle(message)
  }

  /** Stops serving after the connection was lost, and logs the cause if it was an error of the feed's protocol. */
  end(cause: unknown): void {
    this.#ended = true
    this.#tails.clear()

    const { role, name } = this.#caller
    if (faultCode(cause)?.startsWith('feed/') === true)
      this.#deps.logger.warn('disconnected feed client after an error', {
        role,
        name,
        error: messageOf(cause),
      })
  }

  /** Pushes new records to every tail whose window is open. */
  push(): void {
    for (const [id, tail] of this.#tails) void this.#pushTail(id, tail)
  }

  async #handle(message: HostRequest): Promise<void> {
    const { id } = message
    this.#requests++
    try {
      if (message.kind === 'tail') {
        await this.#startTail(id, message.from)
      } else if (message.kind === 'read') {
        // Read inside the send queue, so that records are loaded only once the connection can take them.
        await this.#enqueue(async () => {
          const maxBytes = Math.min(message.maxBytes, READ_BYTES_MAX)
          this.#send({ kind: 'records', id, records: await this.#deps.log.read(message.from, { maxBytes }) })
        })
      } else {
        const response = await this.#responseTo(message)
        await this.#enqueue(async () => this.#send(response))
      }
    } catch (error) {
      await this.#fail(id, error)
    } finally {
      this.#requests--
    }
  }

  async #responseTo(message: Exclude<HostRequest, { kind: 'tail' | 'read' }>): Promise<FromHost> {
    const { id } = message
    const { log, logger } = this.#deps
    switch (message.kind) {
      case 'append': {
        const positions = await log.append(message.records)
        this.#appended(
          positions.length,
          message.records.reduce((sum, { length }) => sum + length, 0),
        )
        return { kind: 'appended', id, positions }
      }
      case 'bounds':
        return { kind: 'bounds', id, ...log.bounds() }
      case 'trim': {
        const { service, role, name } = this.#caller
        if (service !== 'trim')
          throw new Fault(
            'feed/trim',
            'this connection may only append and read: connect to the "trim" service to trim',
          )
        const bounds = await log.trim(message.before)
        logger.info('trimmed feed', { peer: this.#connection.peer, role, name, ...bounds })
        return { kind: 'bounds', id, ...bounds }
      }
      case 'segments':
        return { kind: 'segments', id, segments: log.segments() }
    }
  }

  async #startTail(id: number, from: number): Promise<void> {
    if (this.#tails.size >= TAILS_PER_CONNECTION_MAX)
      throw new Fault(
        'feed/overloaded',
        `too many tails: the limit is ${TAILS_PER_CONNECTION_MAX} per connection`,
      )

    const tail = { next: from, inFlightBytes: 0, isPushing: false, mayHaveMore: true }
    this.#tails.set(id, tail)
    await this.#pushTail(id, tail)
  }

  #acknowledge(id: number, bytes: number): void {
    const tail = this.#tails.get(id)
    if (tail === undefined) return
    tail.inFlightBytes = Math.max(0, tail.inFlightBytes - bytes)
    void this.#pushTail(id, tail)
  }

  /** Pushes records until the log ends or the window is full. Only one such loop runs per tail. */
  async #pushTail(id: number, tail: Tail): Promise<void> {
    tail.mayHaveMore = true
    if (tail.isPushing) return
    tail.isPushing = true

    const isOpen = (): boolean => this.#tails.get(id) === tail
    try {
      // `mayHaveMore` is cleared before each read, so an append during a read that finds nothing sets it
      // again, and the loop does not miss those records.
      while (tail.mayHaveMore && isOpen() && tail.inFlightBytes < TAIL_WINDOW_BYTES)
        await this.#enqueue(async () => {
          tail.mayHaveMore = false
          const records = await this.#deps.readTail(tail.next)
          if (records.length === 0 || !isOpen()) return
          assert(records[0]?.position === tail.next, 'a tail must not have gaps')

          tail.next += records.length
          tail.inFlightBytes += records.reduce((sum, { bytes }) => sum + bytes.length, 0)
          tail.mayHaveMore = true
          this.#send({ kind: 'records', id, records })
        })
    } catch (error) {
      this.#tails.delete(id)
      await this.#fail(id, error)
    } finally {
      tail.isPushing = false
    }
  }

  /**
   * Runs sends one at a time. Each waits while more than `QUEUED_BYTES_MAX` is queued on the socket, so at
   * most that much and one further response are buffered.
   */
  #enqueue(send: () => Promise<void>): Promise<void> {
    const queued = this.#sendQueue.then(async () => {
      if (this.#connection.queuedBytes() > QUEUED_BYTES_MAX) await this.#connection.drained()
      if (!this.#ended) await send()
    })
    this.#sendQueue = queued.catch(() => {}) // the failed request reports the error
    return queued
  }

  #fail(id: number, error: unknown): Promise<void> {
    const code: FaultCode = faultCode(error) ?? 'feed/failed'
    return this.#enqueue(async () => this.#send({ kind: 'failed', id, code, message: messageOf(error) }))
  }

  #send(message: FromHost): void {
    if (!this.#ended) this.#connection.send(encodeFromHost(message))
  }
}

type HostRequest = Exclude<ToHost, { kind: 'acknowledge' | 'stopTail' }>
