/**
 * The one partition of a feed's topic: sends requests to its leader, and follows that leader from broker to
 * broker. In this file, leader and replica are Kafka's terms for the brokers that hold the partition.
 *
 * A leader that is cut off from the other brokers does not know that it was replaced, and keeps responding
 * with a log that no longer grows. Every replica of the partition is therefore probed. As soon as one reports
 * a higher leader epoch, or the leader stops responding, all requests in flight fail. Nothing is retried, and
 * the next request goes to the new leader.
 */
import { Fault } from '#base/lib/fault.ts'
import type { LogBounds, QuotaListener } from '#base/io/record-log/record-log.ts'
import type { Broker, BrokerView, KafkaTopic } from './broker.ts'
import { ADMIN_WAIT_MS, type KafkaClient } from './client.ts'
import type { BrokerConnection } from './connection.ts'
import { appendFault, faultOf, reasonOf } from './faults.ts'
import { FETCH_BYTES_MAX, kafkaLimits } from './limits.ts'

const PROBE_INTERVAL_MS = 500
const APPEND_MS = kafkaLimits.kafkaAppendTimeoutMs.value
/** Time for a broker to read old records from its disk. */
const DISK_READ_MS = 2_000
/** How long a quota is still reported after a throttle has ended. Kafka measures rates over 11 s by default. */
const QUOTA_REPORT_MS = 15_000
/** The least size to which a throttled reader lowers its fetches. A broker returns at least one batch anyway. */
const FETCH_BYTES_MIN = 1 << 10

// Values from Kafka's wire protocol.
const PARTITION = 0
/** The `acks` of an append that waits for all in-sync replicas. */
const ALL_IN_SYNC = -1
/** The timestamps with which ListOffsets requests the first offset and the next one. */
const EARLIEST = -2n
const LATEST = -1n
/** The offset in a response to ListOffsets that has found none. */
const NO_OFFSET = -1
/** The replica ID with which an ordinary consumer identifies itself. */
const NOT_A_REPLICA = -1
const READ_UNCOMMITTED = 0
/** The session ID and epoch of a fetch that belongs to no session. */
const NO_SESSION = [0, -1] as const
/** From this version on, Fetch identifies a topic by its UUID instead of its name. */
const FETCH_BY_ID_VERSION = 13
/** Attribute of a control batch, which holds a transaction's markers and no records. */
const CONTROL = 0x20

export interface KafkaRecord {
  readonly position: number
  readonly value: Uint8Array
  readonly headers: readonly (readonly [Buffer | null, Buffer | null])[]
}

export interface KafkaValue {
  readonly value: Uint8Array
  readonly headers: ReadonlyMap<Buffer, Buffer>
}

/**
 * The name of one connection to the leader. A broker handles the requests of a connection one at a time, so
 * each kind of request that may wait uses a channel of its own.
 */
export type Channel = string | symbol

export class KafkaPartition {
  /** The topic's UUID. */
  readonly id: string
  readonly #name: string
  readonly #client: KafkaClient
  readonly #minInSync: number

  readonly #connections = new Map<Channel, BrokerConnection>()
  /** The brokers to which a probe is in flight. */
  readonly #probing = new Set<Broker>()
  readonly #probes: NodeJS.Timeout
  #topic: KafkaTopic
  /** The error with which every request fails once the partition is closed or its topic was replaced. */
  #ended: Error | undefined
  /** The size limit of a fetch, which adapts to the quota. */
  #fetchBytesMax = FETCH_BYTES_MAX
  #onQuota: QuotaListener | undefined

  /** Takes ownership of `client`, which `close` closes too. */
  constructor(
    name: string,
    { topic, minInSync }: { readonly topic: KafkaTopic; readonly minInSync: number },
    client: KafkaClient,
  ) {
    this.id = topic.id
    this.#name = name
    this.#topic = topic
    this.#minInSync = minInSync
    this.#client = client
    this.#probes = setInterval(() => {
      this.#probeAll()
      this.#reportQuota()
    }, PROBE_INTERVAL_MS).unref()
  }

  /**
   * Returns the first retained position, and a position after every record that was readable when this call began.
   *
   * Two things keep the end from being stale. First, a new leader refuses to report an end until it has
   * caught up with the end that its predecessor had reported (KIP-207). Second, this call asks followers
   * whether the leader has been replaced. A record of a later leader epoch is on at least
   * `min.insync.replicas` brokers, and enough followers are asked to include one of them.
   */
  async offsets(): Promise<LogBounds> {
    const { leader, leaderEpoch, replicas } = this.#topic
    const offsetAt = async (timestamp: bigint): Promise<number> => {
      const partitions = [{ partitionIndex: PARTITION, currentLeaderEpoch: leaderEpoch, timestamp }]
      const { topics } = await this.#request('requests', `get offsets of topic ${this.#name}`, (connection) =>
        connection.request('ListOffsets', () => [
          NOT_A_REPLICA,
          READ_UNCOMMITTED,
          [{ name: this.#name, partitions }],
        ]),
      )

      const offset = Number(topics[0]?.partitions[0]?.offset ?? NO_OFFSET)
      if (offset === NO_OFFSET)
        throw new Fault(
          'feed/lost',
          `the leader of ${this.#name} at ${this.#client.where} returned no offset`,
        )
      return offset
    }

    const followers = replicas.filter((id) => id !== leader)
    // Wait for no follower if `min.insync.replicas` is 1, because the topic must then work with a single live
    // replica.
    const needed = this.#minInSync > 1 ? replicas.length - this.#minInSync : 0
    const [first, next, reports] = await Promise.all([
      offsetAt(EARLIEST),
      offsetAt(LATEST),
      this.#client.quorum(this.#name, followers, needed),
    ])

    for (const { broker, view } of reports) this.#onView(broker, view)
    if (this.#topic.leaderEpoch !== leaderEpoch)
      throw new Fault('feed/lost', `the leader of ${this.#name} at ${this.#client.where} has changed`)
    return { first, next }
  }

  /**
   * Appends records as one batch. Returns the position of the first once all replicas that are in sync have it.
   *
   * @throws Fault feed/append-unknown, feed/record-too-large, feed/rejected
   */
  async append(values: readonly KafkaValue[]): Promise<number> {
    const messages = values.map(({ value, headers }) => ({
      topic: this.#name,
      partition: PARTITION,
      value: Buffer.from(value.buffer, value.byteOffset, value.byteLength),
      headers: new Map(headers),
    }))

    try {
      const { responses } = await this.#connection('appends').request(
        'Produce',
        () => [ALL_IN_SYNC, APPEND_MS, messages, {}],
        APPEND_MS,
      )
      const first = responses[0]?.partitionResponses[0]?.baseOffset
      if (first === undefined) throw new Error('the broker returned no offset')
      return Number(first)
    } catch (error) {
      throw appendFault(error, this.#client.where, this.#name)
    }
  }

  /**
   * Returns records from position `from` on, or none if none arrives within `waitMs`. An empty result proves
   * nothing, because a broker also withholds records that exist: from a reader that is over its quota, while
   * tiered storage is slow, and until it has caught up as a new leader.
   *
   * @throws Fault feed/too-old, feed/lost
   */
  async fetch(
    channel: Channel,
    from: number,
    { maxBytes: wantedBytes, waitMs }: { readonly maxBytes: number; readonly waitMs: number },
  ): Promise<KafkaRecord[]> {
    const maxBytes = Math.min(wantedBytes, this.#fetchBytesMax)
    const partition = {
      partition: PARTITION,
      fetchOffset: BigInt(from),
      partitionMaxBytes: maxBytes,
      currentLeaderEpoch: this.#topic.leaderEpoch,
      lastFetchedEpoch: -1,
    }
    const topicsFor = (version: number) => [
      { topicId: version >= FETCH_BY_ID_VERSION ? this.id : this.#name, partitions: [partition] },
    ]
    const { responses, throttleTimeMs } = await this.#request(
      channel,
      `read topic ${this.#name} from position ${from}`,
      (connection) =>
        connection.request(
          'Fetch',
          (version) => [waitMs, 1, maxBytes, READ_UNCOMMITTED, ...NO_SESSION, topicsFor(version), [], ''],
          waitMs + DISK_READ_MS,
        ),
    )

    // Fetch less after a throttle. The broker withholds a whole response if it exceeds what is left of the
    // quota, so a reader that is behind would otherwise get nothing for as long as others use a part of it.
    this.#fetchBytesMax =
      throttleTimeMs > 0
        ? Math.max(FETCH_BYTES_MIN, Math.floor(this.#fetchBytesMax / 4))
        : Math.min(FETCH_BYTES_MAX, 2 * this.#fetchBytesMax)

    const out: KafkaRecord[] = []
    for (const batch of responses[0]?.partitions[0]?.records ?? []) {
      if ((batch.attributes & CONTROL) !== 0) continue
      for (const { offsetDelta, value, headers } of batch.records) {
        const position = Number(batch.firstOffset) + offsetDelta
        // Skip earlier records, because the batch that contains `from` may start before it.
        if (position >= from) out.push({ position, value: value ?? new Uint8Array(), headers })
      }
    }
    return out
  }

  /** Deletes all records before position `first`. */
  async trim(first: number): Promise<void> {
    const topics = [{ name: this.#name, partitions: [{ partitionIndex: PARTITION, offset: BigInt(first) }] }]
    await this.#request('admin', `trim topic ${this.#name}`, (connection) =>
      connection.request('DeleteRecords', () => [topics, APPEND_MS], APPEND_MS),
    )
  }

  /**
   * Returns the size of the partition on its leader's disk, or undefined if the broker does not tell. It takes
   * a right on the whole cluster, and hosted brokers may refuse the request in any way, or lack it.
   */
  async bytes(): Promise<number | undefined> {
    const topics = [{ name: this.#name, partitions: [PARTITION] }]
    const response = await this.#request('admin', `get size of topic ${this.#name}`, (connection) =>
      connection.request('DescribeLogDirs', () => [topics], ADMIN_WAIT_MS),
    ).catch(() => undefined)

    const partitions =
      response?.results.flatMap((dir) => dir.topics.flatMap((topic) => topic.partitions)) ?? []
    if (partitions.length === 0) return undefined
    return partitions.reduce((sum, { partitionSize }) => sum + Number(partitionSize), 0)
  }

  /** Implements `RecordLog.watchQuota`. */
  watchQuota(listener: QuotaListener): void {
    this.#onQuota = listener
  }

  /** Returns false if the next request on a channel opens a connection. */
  isConnected(channel: Channel): boolean {
    return this.#connections.get(channel)?.isClosed() === false
  }

  /** Closes the connection of a channel. */
  release(channel: Channel): void {
    this.#connections.get(channel)?.close()
    this.#connections.delete(channel)
  }

  close(): Promise<void> {
    this.#end(new Error('the connection was closed'))
    return this.#client.close()
  }

  async #request<T>(
    channel: Channel,
    what: string,
    send: (connection: BrokerConnection) => Promise<T>,
  ): Promise<T> {
    try {
      return await send(this.#connection(channel))
    } catch (error) {
      throw faultOf(error, this.#client.where, what)
    }
  }

  /** Returns a channel's connection to the leader, and opens one if necessary. */
  #connection(channel: Channel): BrokerConnection {
    if (this.#ended !== undefined) throw this.#ended
    const open = this.#connections.get(channel)
    if (open?.isClosed() === false) return open

    const connection = this.#client.broker(this.#topic.leader)?.connect()
    if (connection === undefined) throw new Error('the topic has no leader')
    this.#connections.set(channel, connection)
    return connection
  }

  /**
   * Probes the replicas and bootstrap brokers, by asking each for its *view* of the topic. Fails the requests
   * in flight if the leader does not respond.
   */
  #probeAll(): void {
    for (const broker of this.#client.retain(this.#topic.replicas)) {
      if (this.#probing.has(broker)) continue
      this.#probing.add(broker)
      void this.#client
        .view(broker, this.#name)
        .then(
          (view) => this.#onView(broker, view),
          (error: unknown) => {
            if (this.#isLeader(broker))
              this.#failRequests(new Error(`its leader at ${broker.address}: ${reasonOf(error)}`))
          },
        )
        .finally(() => this.#probing.delete(broker))
    }
  }

  /** Handles a broker's view, which may show a new leader or a new topic of the same name. */
  #onView(broker: Broker, { topic }: BrokerView): void {
    if (topic === undefined) return
    if (topic.id !== this.id) {
      // Stop for good, because appends identify the topic by name, and would go to the new topic.
      if (this.#isLeader(broker)) this.#end(new Error('the topic was deleted and created again'))
    } else if (topic.leaderEpoch > this.#topic.leaderEpoch) {
      this.#topic = topic
      this.#failRequests(new Error('the topic has elected another leader'))
    }
  }

  #reportQuota(): void {
    const throttle = this.#client.broker(this.#topic.leader)?.lastThrottle
    const isRecent = throttle !== undefined && performance.now() < throttle.untilMs + QUOTA_REPORT_MS
    this.#onQuota?.(isRecent ? throttle.quota : undefined)
  }

  #isLeader(broker: Broker): boolean {
    return broker === this.#client.broker(this.#topic.leader)
  }

  #end(reason: Error): void {
    this.#ended ??= reason
    clearInterval(this.#probes)
    this.#failRequests(reason)
  }

  #failRequests(reason: Error): void {
    for (const connection of this.#connections.values()) connection.close(reason)
    this.#connections.clear()
  }
}
