/**
 * One connection to a Kafka broker. The client library provides TLS, SASL and the wire format. Its producer,
 * consumer and admin clients are not used, because they trust the first broker that accepts a connection
 * (docs/decisions/0011-kafka-requests-are-not-retried.md).
 *
 * A connection is never reopened. It fails, with all its requests, when the broker stays silent while one is
 * pending.
 *
 * A broker *throttles* a client that is over a quota: it responds at once, names a time, and reads nothing
 * from that connection until the time is over (KIP-219). Requests wait for that time, and it is no silence.
 */
import { once } from 'node:events'
import { connect, isIP, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { TLSSocket } from 'node:tls'
import * as kafka from '@platformatic/kafka'
import * as codecs from '@platformatic/kafka/apis'
import { lookupOptions, type Resolve } from '#base/io/node/net/resolver.ts'
import type { RoundTripView } from '#cluster/net/round-trip.ts'
import type { KafkaSecurity } from './address.ts'
import { withOperation } from './faults.ts'
import { kafkaLimits } from './limits.ts'
import { saslOptions } from './sasl.ts'

/**
 * Interval at which a connection is checked for silence. Silence is measured by counting checks rather than
 * by the clock, so that a pause of this process is not mistaken for a pause of the broker.
 */
const CHECK_MS = 250
const SILENT_MS_MIN = kafkaLimits.kafkaSilenceTimeoutMs.value
/**
 * On a slow path, silence is tolerated for this many round-trip timeouts, each of which is the time after
 * which an immediate response is overdue. Connecting takes several round trips before the first byte of a
 * response.
 */
const SILENT_TIMEOUTS = 4
/**
 * The timeout given to the library. It is only a last resort, because the library's timeouts account for
 * neither pauses of this process nor a response that is still arriving.
 */
const LIBRARY_TIMEOUT_MS = 600_000
/** The client ID of all members, which therefore share its quotas. */
const CLIENT_ID = 'drover'

/** The requests that a feed needs. In the library, all versions of a request have the same signature. */
interface Apis {
  Metadata: typeof codecs.metadataV12.api
  Produce: typeof codecs.produceV11.api
  Fetch: typeof codecs.fetchV17.api
  ListOffsets: typeof codecs.listOffsetsV9.api
  CreateTopics: typeof codecs.createTopicsV7.api
  DeleteTopics: typeof codecs.deleteTopicsV6.api
  DeleteRecords: typeof codecs.deleteRecordsV2.api
  DescribeConfigs: typeof codecs.describeConfigsV4.api
  DescribeLogDirs: typeof codecs.describeLogDirsV4.api
}
type Arguments<Name extends keyof Apis> =
  Parameters<Apis[Name]['async']> extends [unknown, ...infer Rest] ? Rest : never
export type Response<Name extends keyof Apis> = Exclude<Awaited<ReturnType<Apis[Name]['async']>>, boolean>
type AnyApi = { async(connection: kafka.Connection, ...args: readonly unknown[]): Promise<unknown> }

/** The ACL operation that each request needs. It is on the topic, but for DescribeLogDirs on the cluster. */
const OPERATIONS = {
  // Read implies Describe, so this first request is the one that fails for a replica without Read.
  Metadata: 'Read or Describe',
  Produce: 'Write',
  Fetch: 'Read',
  ListOffsets: 'Describe',
  CreateTopics: 'Create',
  DeleteTopics: 'Delete',
  DeleteRecords: 'Delete',
  DescribeConfigs: 'DescribeConfigs',
  DescribeLogDirs: 'Describe',
} satisfies Record<keyof Apis, string>

/** The quota that counts a request's bytes. Any request may also exceed `REQUEST_QUOTA`, which counts CPU time. */
const BYTE_QUOTAS: Partial<Record<keyof Apis, string>> = {
  Fetch: 'consumer_byte_rate',
  Produce: 'producer_byte_rate',
}
const REQUEST_QUOTA = 'request_percentage'

export interface Throttle {
  /** The name of the quota in Kafka's configuration. */
  readonly quota: string
  /** When the broker reads from the connection again, by `performance.now`. */
  readonly untilMs: number
}

export interface ConnectionDeps {
  readonly roundTrip: RoundTripView
  readonly resolver: Resolve
  readonly onThrottle: (throttle: Throttle) => void
}

/** A request that has not received its response yet. */
interface Pending {
  readonly name: keyof Apis
  readonly waitMs: number
  readonly reject: (error: unknown) => void
}

export class BrokerConnection {
  readonly roundTrip: RoundTripView
  readonly #connection: kafka.Connection
  readonly #versions: Promise<codecs.apiVersionsV1.ApiVersionsResponse>
  readonly #pending = new Set<Pending>()
  /** The timer that checks for silence. */
  readonly #checks: NodeJS.Timeout
  readonly #closed = new AbortController()
  readonly #onThrottle: ConnectionDeps['onThrottle']

  /** Undefined until the broker's name is resolved. */
  #socket: Socket | undefined
  /** False while a token is awaited, which has timeouts of its own. */
  #hasCredentials = false
  #bytesRead = 0
  #silentMs = 0
  #throttledUntilMs = 0
  #failure: Error | undefined

  /** Starts to connect to `address`, a `host:port`. The host name is resolved again for each connection. */
  constructor(
    address: string,
    { tlsAuthorities, tlsClient, sasl }: KafkaSecurity,
    { roundTrip, resolver, onThrottle }: ConnectionDeps,
  ) {
    this.roundTrip = roundTrip
    this.#onThrottle = onThrottle

    const colon = address.lastIndexOf(':')
    const host = address.slice(0, colon).replace(/^\[|\]$/g, '')
    const connection = new kafka.Connection(CLIENT_ID, {
      connectTimeout: LIBRARY_TIMEOUT_MS,
      requestTimeout: LIBRARY_TIMEOUT_MS,
      ...(tlsAuthorities !== undefined && {
        tls: { ...tlsClient, ...(tlsAuthorities && { ca: tlsAuthorities }) },
      }),
      // Pass the host name for TLS, because the certificate is checked against it, and hosted brokers route
      // by it (SNI).
      ...(tlsAuthorities !== undefined && !isIP(host) && { tlsServerName: host }),
      ...(sasl !== undefined && { sasl: saslOptions(sasl, host) }),
    })
    this.#connection = connection
    this.#checks = setInterval(() => this.#check(), CHECK_MS).unref()

    connection.on('error', (error) => this.close(error))
    connection.on('close', () => {
      this.close(new Error('the broker closed the connection'))
      connection.close(() => {}) // cancels its timer for SASL reauthentication
    })

    this.#versions = this.#open(host, Number(address.slice(colon + 1)), { resolver, sasl })
    this.#versions.catch((error: Error) => this.close(error))
  }

  isClosed(): boolean {
    return this.#failure !== undefined
  }

  /** Returns for how long a response has been outstanding without a byte arriving. */
  silentMs(): number {
    return this.#silentMs
  }

  /** Returns true if the broker has been silent for more than half of the minimum timeout. */
  isSilent(): boolean {
    return this.#silentMs > SILENT_MS_MIN / 2
  }

  /**
   * Sends a request in the newest version that both sides support.
   *
   * @param argumentsFor returns the request's arguments for that version
   * @param waitMs how long the broker may work or wait before it responds
   * @throws the library's errors, or the reason why the connection was closed
   */
  request<Name extends keyof Apis>(
    name: Name,
    argumentsFor: (version: number) => [...Arguments<Name>],
    waitMs = 0,
  ): Promise<Response<Name>> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure)

    const { promise, resolve, reject } = Promise.withResolvers<unknown>()
    const pending = { name, waitMs, reject }
    this.#pending.add(pending)
    this.#send(name, argumentsFor).then(resolve, (error: Error) =>
      reject(withOperation(error, OPERATIONS[name])),
    )
    return promise.finally(() => this.#pending.delete(pending)) as Promise<Response<Name>>
  }

  /** Closes the connection at once, and fails its pending requests with `reason`. */
  close(reason = new Error('the connection was closed')): void {
    if (this.#failure !== undefined) return
    this.#failure = reason
    clearInterval(this.#checks)
    this.#closed.abort()
    for (const { reject } of this.#pending) reject(reason)

    const socket = this.#socket
    // Reset the connection if an append is in flight. After an ordinary close the kernel keeps
    // retransmitting, and the append could land after newer ones.
    const isAppending = [...this.#pending].some(({ name }) => name === 'Produce')
    if (isAppending && this.#connection.isConnected() && !(socket instanceof TLSSocket))
      socket?.resetAndDestroy()
    else socket?.destroy(reason)
  }

  /** Connects, and returns the versions of each request that the broker supports. */
  async #open(
    host: string,
    port: number,
    { resolver, sasl }: { readonly resolver: Resolve; readonly sasl: KafkaSecurity['sasl'] },
  ): Promise<codecs.apiVersionsV1.ApiVersionsResponse> {
    // Have a token ready before connecting, so that a slow issuer is not taken for a silent broker.
    if (sasl?.mechanism === 'OAUTHBEARER') await sasl.tokens.get(host)
    this.#hasCredentials = true

    const ip = isIP(host) ? host : await this.#findAddress(host, port, resolver)
    if (this.#failure !== undefined) throw this.#failure

    const connected = this.#connection.connect(ip, port)
    this.#socket = this.#connection.socket
    await connected
    return this.#noteThrottle(REQUEST_QUOTA, codecs.apiVersionsV1.api.async(this.#connection, 'drover', '1'))
  }

  /**
   * Resolves a host name to an IP address. If it has several, returns one that accepts a connection. This is
   * done here because the library cannot be given a resolver.
   */
  async #findAddress(host: string, port: number, resolver: Resolve): Promise<string> {
    const addresses = await resolver(host)
    if (this.#failure !== undefined) throw this.#failure
    if (addresses.length === 1 && addresses[0] !== undefined) return addresses[0].address

    const socket = connect({ host, port, ...lookupOptions(async () => addresses) })
    this.#socket = socket
    await once(socket, 'connect')
    const ip = socket.remoteAddress
    socket.destroy()
    if (ip === undefined) throw new Error('the broker closed the connection')
    return ip
  }

  async #send(name: keyof Apis, argumentsFor: (version: number) => readonly unknown[]): Promise<unknown> {
    const offered = (await this.#versions).apiKeys.find((api) => api.name === name)
    const throttledMs = this.#throttledUntilMs - performance.now()
    if (throttledMs > 0) await sleep(throttledMs, undefined, { signal: this.#closed.signal })
    if (this.#failure !== undefined) throw this.#failure

    // Look for the newest version that the library exports too, under a name such as `fetchV17`.
    const modules = codecs as unknown as Record<string, { api: AnyApi } | undefined>
    for (let version = offered?.maxVersion ?? -1; version >= (offered?.minVersion ?? 0); version--) {
      const api = modules[`${name.charAt(0).toLowerCase()}${name.slice(1)}V${version}`]?.api
      if (api === undefined) continue

      const quota = BYTE_QUOTAS[name] ?? REQUEST_QUOTA
      return this.#noteThrottle(quota, api.async(this.#connection, ...argumentsFor(version)))
    }
    throw new Error(`the broker supports no known version of ${name}`)
  }

  /** Awaits a response, and records its throttle time. A response with an error code has one too. */
  async #noteThrottle<T>(quota: string, responding: Promise<T>): Promise<T> {
    const response = await responding.catch((error: { response?: unknown }) => error.response)
    const { throttleTimeMs = 0 } = (response ?? {}) as { throttleTimeMs?: number }
    if (throttleTimeMs > 0) {
      this.#throttledUntilMs = performance.now() + throttleTimeMs
      this.#onThrottle({ quota, untilMs: this.#throttledUntilMs })
    }
    return responding
  }

  /** Measures the silence, and closes the connection if it has lasted longer than the pending requests allow. */
  #check(): void {
    if (!this.#hasCredentials) return

    const bytesRead = this.#socket?.bytesRead ?? 0
    const isThrottled = performance.now() < this.#throttledUntilMs
    const isWaiting = this.#pending.size > 0 && !isThrottled && bytesRead === this.#bytesRead
    this.#bytesRead = bytesRead
    this.#silentMs = isWaiting ? this.#silentMs + CHECK_MS : 0

    const waitMs = Math.max(0, ...[...this.#pending].map((pending) => pending.waitMs))
    const limitMs = waitMs + Math.max(SILENT_MS_MIN, SILENT_TIMEOUTS * this.roundTrip.timeoutMs())
    if (this.#silentMs <= limitMs) return

    const from = this.#socket === undefined ? ' from DNS' : ''
    this.close(new Error(`no response${from} within ${Math.round(limitMs)} ms`))
  }
}
