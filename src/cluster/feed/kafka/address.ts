/** Parses the address of a Kafka feed, `kafka://host:port,host:port/CLUSTER`, and derives its topic name. */
import { Fault } from '#base/lib/fault.ts'

export interface KafkaAddress {
  /** Bootstrap brokers, each `host:port`. */
  readonly brokers: readonly string[]
  readonly cluster: string
  readonly generation: number
}

export interface KafkaSecurity {
  /**
   * PEM of the certificate authorities that sign the brokers' certificates. An empty string selects the
   * system's authorities, and undefined disables TLS.
   */
  readonly tlsAuthorities: string | undefined
  /** The client's certificate chain and private key, in PEM. */
  readonly tlsClient?: { readonly cert: string; readonly key: string }
  readonly sasl: KafkaSasl | undefined
}

export type KafkaSasl = KafkaLogin | KafkaBearer

interface KafkaBearer {
  readonly mechanism: 'OAUTHBEARER'
  readonly tokens: TokenSource
  /** Sent with each token, such as the `logicalCluster` of Confluent Cloud. */
  readonly extensions: Readonly<Record<string, string>>
}

export interface TokenSource {
  /** Returns a valid token for the broker with this host name. @throws Fault feed/rejected */
  get(broker: string): Promise<string>
  /** Forgets a cached token, because a broker has rejected it. */
  discard?(): void
}

export interface KafkaLogin {
  readonly mechanism: 'PLAIN' | 'SCRAM-SHA-256' | 'SCRAM-SHA-512'
  readonly username: string
  readonly password: string
}

const SCHEME = 'kafka://'
const FORM = /^kafka:\/\/([^/?#@]+)\/([A-Za-z0-9_-]+)(?:\?generation=([1-9][0-9]{0,8}))?$/
const BROKER = /^(?:[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\]):([0-9]{1,5})$/
const PORT_MAX = 65_535
/** Kafka's limit on the length of a topic's name. */
const TOPIC_CHARACTERS_MAX = 249

/** Checks whether a feed address starts with `kafka://`. It does not validate the rest. */
export function isKafkaAddress(address: string): boolean {
  return address.startsWith(SCHEME)
}

/**
 * Parses `kafka://HOST:PORT[,HOST:PORT…]/CLUSTER[?generation=N]`. The generation defaults to 1.
 *
 * @throws Fault options/feed if the address is malformed
 */
export function parseKafkaAddress(address: string): KafkaAddress {
  const [, brokers, cluster, generation] = FORM.exec(address) ?? []
  if (brokers === undefined || cluster === undefined)
    throw invalidAddress(address, 'expected kafka://HOST:PORT[,HOST:PORT…]/CLUSTER[?generation=N]')

  const list = brokers.split(',')
  for (const broker of list) {
    const port = Number(BROKER.exec(broker)?.[1] ?? 0)
    if (port < 1 || port > PORT_MAX) throw invalidAddress(address, `${broker} is not HOST:PORT`)
  }
  return { brokers: list, cluster, generation: Number(generation ?? 1) }
}

/**
 * Returns a feed's topic name, `drover.CLUSTER.CHAIN_ID.GENERATION`, which lets several feeds share one
 * broker.
 *
 * @throws Fault options/feed if the name exceeds Kafka's length limit
 */
export function topicOf({ cluster, generation }: KafkaAddress, chainId: bigint | number): string {
  const topic = `drover.${cluster}.${chainId}.${generation}`
  if (topic.length > TOPIC_CHARACTERS_MAX)
    throw invalidAddress(cluster, `the topic's name would be longer than ${TOPIC_CHARACTERS_MAX} characters`)
  return topic
}

function invalidAddress(address: string, reason: string): Fault {
  return new Fault('options/feed', `${address} is not a valid Kafka feed address: ${reason}`, { address })
}
