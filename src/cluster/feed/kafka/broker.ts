/**
 * A Kafka broker at one address. Its main request fetches the broker's view of a topic, which is the topic's
 * metadata as that broker knows it. That request doubles as a heartbeat. It measures the round trip, and
 * updates the broker's row in the table of peers, from which the cluster's status lists this process's
 * connections.
 */
import { createResolver, type Resolve } from '#base/io/node/net/resolver.ts'
import type { PeerId, PeerTable } from '#cluster/net/peers.ts'
import { RoundTrip } from '#cluster/net/round-trip.ts'
import type { KafkaSecurity } from './address.ts'
import { BrokerConnection, type Response, type Throttle } from './connection.ts'
import { faultOf, kafkaCodes } from './faults.ts'

/**
 * Error codes that only describe the state of a topic. The metadata response that comes with them is still
 * usable.
 */
const TOPIC_STATES = ['UNKNOWN_TOPIC_OR_PARTITION', 'LEADER_NOT_AVAILABLE', 'REPLICA_NOT_AVAILABLE']
/** Matches the empty or all-zero UUID that a broker reports if it does not support topic IDs. */
const NO_TOPIC_ID = /^[0-]*$/

/** A topic and its first partition. Brokers are identified by their node IDs. */
export interface KafkaTopic {
  /** The topic's UUID, or its name before Kafka 2.8. */
  readonly id: string
  readonly partitions: number
  /** The partition's leader, or a negative number if it has none. */
  readonly leader: number
  /** Increases with each election. */
  readonly leaderEpoch: number
  readonly replicas: readonly number[]
  readonly inSync: readonly number[]
}

/** What one broker reports. It is stale if that broker is cut off from the controller. */
export interface BrokerView {
  /** The advertised addresses of the live brokers. */
  readonly addresses: ReadonlyMap<number, string>
  readonly controller: number
  readonly topic: KafkaTopic | undefined
}

export interface BrokerDeps {
  /** Receives a row for each broker. */
  readonly peers?: PeerTable | undefined
  /**
   * Resolves the brokers' names. Pass one that outlives the `KafkaClient`, so that a feed can be reopened
   * from cached addresses while DNS is down.
   */
  readonly resolver?: Resolve | undefined
}

export class Broker {
  readonly address: string
  readonly roundTrip = new RoundTrip()
  /** The last time that this broker has throttled any of its connections. */
  lastThrottle: Throttle | undefined
  readonly #security: KafkaSecurity
  readonly #peers: PeerTable | undefined
  readonly #resolver: Resolve

  #peer: PeerId
  #connection: BrokerConnection | undefined
  /** Removes the connection from the table of peers. Undefined while it is not listed. */
  #unlist: ReturnType<PeerTable['add']> | undefined
  /** True once the current connection has received a response. */
  #isEstablished = false
  #isClosed = false

  constructor(
    address: string,
    security: KafkaSecurity,
    { peers, resolver = createResolver() }: BrokerDeps = {},
  ) {
    this.address = address
    this.#security = security
    this.#peers = peers
    this.#resolver = resolver
    this.#peer = { direction: 'outbound', service: 'kafka', role: 'feed', name: undefined, address }
  }

  /** Opens another connection, which the caller must close. */
  connect(): BrokerConnection {
    if (this.#isClosed) throw new Error('the connection was closed')
    return new BrokerConnection(this.address, this.#security, {
      roundTrip: this.roundTrip,
      resolver: this.#resolver,
      onThrottle: (throttle) => (this.lastThrottle = throttle),
    })
  }

  /** Returns the broker's view of a topic, connecting if necessary. @throws Fault feed/lost, feed/rejected */
  async view(topic: string): Promise<BrokerView> {
    try {
      if (this.#connection?.isClosed() !== false) {
        this.#connection = this.connect()
        this.#disconnected()
      }

      // Do not measure the first request of a connection, because its time includes connecting.
      const connection = this.#connection
      const isSample = this.#isEstablished
      const startMs = performance.now()
      const view = viewOf(await requestMetadata(connection, topic))
      if (isSample) this.roundTrip.add(performance.now() - startMs)

      if (!connection.isClosed()) this.#connected(connection, view)
      return view
    } catch (error) {
      const fault = faultOf(error, this.address, `get metadata of topic ${topic}`)
      this.#disconnected()
      if (!this.#isClosed) this.#peers?.fail(this.#peer, fault)
      throw fault
    }
  }

  close(): void {
    this.#isClosed = true
    this.#connection?.close()
    this.#disconnected()
  }

  /** Adds a connection to the table of peers after its first response, under the broker's node ID if that is known. */
  #connected(connection: BrokerConnection, { addresses }: BrokerView): void {
    if (this.#isEstablished) return
    this.#isEstablished = true

    const id = [...addresses].find(([, address]) => address === this.address)?.[0]
    if (id !== undefined) this.#peer = { ...this.#peer, name: `broker ${id}` }
    this.#unlist = this.#peers?.add(this.#peer, connection)
  }

  #disconnected(): void {
    this.#isEstablished = false
    this.#unlist?.()
    this.#unlist = undefined
  }
}

/** Requests a topic's metadata without creating the topic. A missing topic or leader is not an error. */
async function requestMetadata(connection: BrokerConnection, topic: string): Promise<Response<'Metadata'>> {
  try {
    return await connection.request('Metadata', () => [[topic], false, false])
  } catch (error) {
    const { response } = error as { response?: Response<'Metadata'> }
    if (response === undefined || !kafkaCodes(error).some((code) => TOPIC_STATES.includes(code))) throw error
    return response
  }
}

function viewOf({ brokers, controllerId, topics: [found] }: Response<'Metadata'>): BrokerView {
  const first = found?.partitions.find(({ partitionIndex }) => partitionIndex === 0)
  return {
    addresses: new Map(
      brokers.map(({ nodeId, host, port }) => [nodeId, `${host.includes(':') ? `[${host}]` : host}:${port}`]),
    ),
    controller: controllerId,
    topic: found &&
      first && {
        id: NO_TOPIC_ID.test(found.topicId) ? String(found.name) : found.topicId,
        partitions: found.partitions.length,
        leader: first.leaderId,
        leaderEpoch: first.leaderEpoch,
        replicas: first.replicaNodes,
        inSync: first.isrNodes,
      },
  }
}
