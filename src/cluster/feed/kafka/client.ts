/**
 * The brokers of a Kafka cluster, and the requests that find and manage a topic. The client depends on no
 * single broker. It asks all addresses at once for their view, which is the topic's metadata as that broker
 * knows it. If the views differ, it uses the one with the highest leader epoch.
 *
 * In this file, a replica is a broker's copy of the topic's partition.
 */
import { Fault } from '#base/lib/fault.ts'
import type { KafkaSecurity } from './address.ts'
import { Broker, type BrokerDeps, type BrokerView, type KafkaTopic } from './broker.ts'
import type { BrokerConnection } from './connection.ts'
import { faultOf, kafkaCodes, reasonOf } from './faults.ts'

/** How long a broker may take to create or delete a topic, or to trim it. */
export const ADMIN_WAIT_MS = 5_000
/** The resource type of a topic in a DescribeConfigs request. */
const TOPIC_RESOURCE = 2

/** Creates a client, which connects on first use. The caller must close it. */
export function openKafkaClient(
  brokers: readonly string[],
  security: KafkaSecurity,
  deps?: BrokerDeps,
): KafkaClient {
  return new KafkaClient(brokers, (address) => new Broker(address, security, deps))
}

/**
 * Connects to the brokers of one Kafka cluster. Every request may throw the Faults feed/lost and
 * feed/rejected.
 */
export class KafkaClient {
  readonly bootstrap: readonly string[]
  /** The bootstrap addresses as one string, for error messages. */
  readonly where: string
  readonly #createBroker: (address: string) => Broker
  readonly #brokers = new Map<string, Broker>()
  /** The last advertised address of each broker. Views omit a broker while it is down. */
  readonly #addresses = new Map<number, string>()
  #isClosed = false

  constructor(bootstrap: readonly string[], createBroker: (address: string) => Broker) {
    this.bootstrap = bootstrap
    this.where = bootstrap.join(',')
    this.#createBroker = createBroker
  }

  /**
   * Returns the newest view of a topic among a majority of its replicas, or undefined if no broker has the
   * topic.
   */
  async topic(name: string): Promise<KafkaTopic | undefined> {
    return (await this.#find(name)).view.topic
  }

  /** Returns the number of brokers that have been seen alive. */
  brokerCount(): number {
    return this.#addresses.size
  }

  /** Returns the node IDs of the brokers that have been seen alive. */
  brokerIds(): number[] {
    return [...this.#addresses.keys()]
  }

  /** Returns the configuration of a topic, by the name of each setting that has a value. */
  async settings(topic: string): Promise<ReadonlyMap<string, string>> {
    const resource = { resourceType: TOPIC_RESOURCE, resourceName: topic, configurationKeys: null } as const
    const { broker } = await this.#find(topic)
    const { results } = await this.#once(broker, `get settings of topic ${topic}`, (connection) =>
      connection.request('DescribeConfigs', () => [[resource], false, false], ADMIN_WAIT_MS),
    )
    return new Map(results[0]?.configs.flatMap(({ name, value }) => (value ? [[name, value]] : [])))
  }

  /**
   * Creates a topic, unless it exists. A broker that is down can be given a replica, as long as it has once joined.
   *
   * @returns false if the cluster has fewer brokers than `replicas`
   */
  async create(name: string, replicas: number, settings: Readonly<Record<string, string>>): Promise<boolean> {
    const configs = Object.entries(settings).map(([setting, value]) => ({ name: setting, value }))
    const topic = { name, numPartitions: 1, replicationFactor: replicas, assignments: [], configs }

    return this.#once(await this.#controller(name), `create topic ${name}`, async (connection) => {
      try {
        await connection.request('CreateTopics', () => [[topic], ADMIN_WAIT_MS, false], ADMIN_WAIT_MS)
      } catch (error) {
        if (kafkaCodes(error).includes('INVALID_REPLICATION_FACTOR')) return false
        if (!kafkaCodes(error).includes('TOPIC_ALREADY_EXISTS')) throw error
      }
      return true
    })
  }

  /** Deletes the topic and all its records. */
  async remove(name: string): Promise<void> {
    await this.#once(await this.#controller(name), `delete topic ${name}`, (connection) =>
      connection.request('DeleteTopics', () => [[{ name }], ADMIN_WAIT_MS], ADMIN_WAIT_MS),
    )
  }

  /** Returns the broker with this node ID, or undefined if its address is unknown. */
  broker(id: number): Broker | undefined {
    const address = this.#addresses.get(id)
    return address === undefined ? undefined : this.#at(address)
  }

  /** Returns the bootstrap brokers and those with these IDs, and disconnects from all others. */
  retain(ids: readonly number[]): readonly Broker[] {
    const wanted = new Set([...this.bootstrap, ...ids.flatMap((id) => this.#addresses.get(id) ?? [])])
    for (const [address, broker] of this.#brokers) {
      if (wanted.has(address)) continue
      broker.close()
      this.#brokers.delete(address)
    }
    return [...wanted].map((address) => this.#at(address))
  }

  /** Returns one broker's view of a topic, and remembers the advertised addresses in it. */
  async view(broker: Broker, topic: string): Promise<BrokerView> {
    const view = await broker.view(topic)
    for (const [id, address] of view.addresses) this.#addresses.set(id, address)
    return view
  }

  /**
   * Queries the brokers with these IDs at once, and returns the first `needed` views. Rejects with
   * `feed/lost` as soon as too many have failed.
   */
  quorum(topic: string, ids: readonly number[], needed: number): Promise<readonly Reported[]> {
    const { promise, resolve, reject } = Promise.withResolvers<readonly Reported[]>()
    const reports: Reported[] = []
    const reasons: string[] = []
    const ask = async (id: number): Promise<void> => {
      const broker = this.broker(id)
      if (broker === undefined) throw new Error('it is down')

      reports.push({ broker, view: await this.view(broker, topic) })
      if (reports.length === needed) resolve([...reports])
    }

    if (needed <= 0) return Promise.resolve([])
    for (const id of ids)
      ask(id).catch((error: unknown) => {
        reasons.push(`broker ${id}: ${reasonOf(error)}`)
        if (reasons.length <= ids.length - needed) return
        const message = `too few brokers at ${this.where} respond to confirm the leader of ${topic} (${reasons.join('; ')})`
        reject(new Fault('feed/lost', message, { brokers: this.where }))
      })
    return promise
  }

  async close(): Promise<void> {
    this.#isClosed = true
    for (const broker of this.#brokers.values()) broker.close()
  }

  /** Returns the view with the highest leader epoch among a majority of the topic's replicas, and its broker. */
  async #find(name: string): Promise<Reported> {
    const first = await this.#first(name)
    const { id, replicas = [] } = first.view.topic ?? {}

    const epochOf = ({ view: { topic } }: Reported): number =>
      topic?.id === id ? (topic?.leaderEpoch ?? -1) : -1
    const reports = await this.#confirmingViews(name, replicas)
    return reports.reduce((best, report) => (epochOf(report) > epochOf(best) ? report : best), first)
  }

  /**
   * Returns the views of a majority of a topic's replicas. A topic with two must stay usable when one is down,
   * so both are awaited, but either may fail. The first to respond may be a deposed leader, whose log ends early.
   */
  async #confirmingViews(name: string, replicas: readonly number[]): Promise<readonly Reported[]> {
    if (replicas.length < 2) return []
    if (replicas.length > 2) return this.quorum(name, replicas, Math.floor(replicas.length / 2) + 1)

    const outcomes = await Promise.allSettled(replicas.map((id) => this.quorum(name, [id], 1)))
    return outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? outcome.value : []))
  }

  /**
   * Returns the first view from a bootstrap broker that has the topic. If none has it, returns any broker's
   * view.
   */
  async #first(name: string): Promise<Reported> {
    let without: Reported | undefined
    const ask = async (address: string): Promise<Reported> => {
      const broker = this.#at(address)
      const report = { broker, view: await this.view(broker, name) }
      if (report.view.topic !== undefined) return report
      without ??= report
      throw new Error('no such topic')
    }

    try {
      return await Promise.any(this.bootstrap.map(ask))
    } catch (error) {
      if (without !== undefined) return without
      throw faultOf(error, this.where, `get metadata of topic ${name}`)
    }
  }

  /**
   * Returns the broker to which to send requests that create or delete a topic. With KRaft this is a random
   * live broker, which forwards them to the real controller.
   */
  async #controller(topic: string): Promise<Broker> {
    const ask = async (address: string): Promise<Broker> =>
      this.broker((await this.view(this.#at(address), topic)).controller) ?? this.#at(address)
    return Promise.any(this.bootstrap.map(ask)).catch((error: unknown) => {
      throw faultOf(error, this.where, `find the controller for topic ${topic}`)
    })
  }

  /** Sends a request on a connection of its own, and closes that afterwards. `what` describes the request in errors. */
  async #once<T>(
    broker: Broker,
    what: string,
    send: (connection: BrokerConnection) => Promise<T>,
  ): Promise<T> {
    let connection: BrokerConnection | undefined
    try {
      connection = broker.connect()
      return await send(connection)
    } catch (error) {
      throw faultOf(error, this.where, what)
    } finally {
      connection?.close()
    }
  }

  /** Returns the broker at an address, and creates it on first use. */
  #at(address: string): Broker {
    const broker = this.#brokers.get(address) ?? this.#createBroker(address)
    this.#brokers.set(address, broker)
    if (this.#isClosed) broker.close()
    return broker
  }
}

/** A view, and the broker that reported it. */
interface Reported {
  readonly broker: Broker
  readonly view: BrokerView
}
