/** The feed of a command: the embedded one through its host, or a topic of Kafka; nothing else in the product knows which. */
import { readFileSync } from 'node:fs'
import { hostname } from 'node:os'
import type { Role } from '#net/handshake-machine.ts'
import { openRemoteRecordLog } from '#feed/client/remote-record-log.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { createClock } from '#io/node/clock/clock.ts'
import {
  isKafkaAddress,
  type KafkaSasl,
  type KafkaSecurity,
  parseKafkaAddress,
  topicOf,
} from '#feed/kafka/address.ts'
import { createRandom } from '#io/node/random/random.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import type { TrimmableLog } from '#io/record-log/record-log.ts'
import { secretIn, secretOptions, trimSecretIn, type TrimSecretSettings } from './secret.ts'
import { tlsOptions, transportFor } from './tls.ts'

/** Of every command that opens a feed, beside `--feed`. */
export const feedOptions = {
  ...secretOptions,
  ...tlsOptions,
  kafkaTls: { flag: 'kafka-tls', type: 'switch', group: 'Kafka', help: 'Connect to the brokers over TLS' },
  kafkaAuthoritiesPath: {
    flag: 'kafka-ca',
    type: 'text',
    value: 'file',
    group: 'Kafka',
    help: "CA certificates of the brokers, in PEM (default: the system's)",
  },
  kafkaSasl: {
    flag: 'kafka-sasl',
    type: 'choice',
    choices: ['none', 'plain', 'scram-sha-256', 'scram-sha-512'],
    default: 'none',
    value: 'mechanism',
    group: 'Kafka',
    help: 'SASL mechanism: none, plain, scram-sha-256 or scram-sha-512',
  },
  kafkaUser: { flag: 'kafka-user', type: 'text', value: 'name', group: 'Kafka', help: 'SASL user name' },
  kafkaPassword: {
    flag: 'kafka-password',
    type: 'text',
    secret: 'value',
    value: 'password',
    group: 'Kafka',
    help: 'SASL password. Prefer the environment or a config file, because other users can read command lines',
  },
  kafkaAllowRetention: {
    flag: 'kafka-allow-retention',
    type: 'switch',
    group: 'Kafka',
    help: 'Accept a topic whose retention policy deletes old records. New masters and replicas then need a snapshot',
  },
} as const satisfies OptionTable

export type FeedSettings = OptionValues<typeof feedOptions>

/** Opens the feed at an address. Its user calls it again when the feed is lost. */
export type FeedOpener = () => Promise<TrimmableLog>

/**
 * An embedded feed needs the core in this thread.
 * @param mayCreate a master's: the topic is made where it is missing
 * @param role of this process, for the feed host's log
 * @param trimSecret of an operator that trims an embedded feed
 * @param warn is told of a topic that is taken, and could be safer
 * @throws Fault options/feed, options/secret, options/tls
 */
export function feedOpener(
  address: string,
  settings: FeedSettings,
  {
    chainId,
    mayCreate,
    role = 'operator',
    trimSecret,
    warn,
  }: {
    readonly chainId: bigint | number
    readonly mayCreate: boolean
    readonly role?: Role
    readonly trimSecret?: string | undefined
    readonly warn?: (message: string) => void
  },
): FeedOpener {
  if (!isKafkaAddress(address)) {
    const service = trimSecret === undefined ? 'feed' : 'trim'
    const secret = trimSecret ?? secretIn(settings)
    const call = { role, name: `${hostname()}/${process.pid}`, service, secret } as const
    const deps = { transport: transportFor(settings), clock: createClock(), random: createRandom() }
    return () => openRemoteRecordLog(address, call, deps)
  }
  const place = parseKafkaAddress(address)
  const topic = topicOf(place, chainId)
  const security = securityOf(settings)
  let opened = 0
  return async () => {
    // The client library takes most of a second to load, in each thread.
    const { openKafkaRecordLog } = await import('#feed/kafka/record-log.ts')
    return openKafkaRecordLog({
      brokers: place.brokers,
      // Rotate the first broker: a stalled broker still accepts connections, and would otherwise be chosen
      // every time.
      firstBroker: opened++ % place.brokers.length,
      topic,
      mayCreate,
      allowRetention: settings.kafkaAllowRetention,
      warn,
      ...security,
    })
  }
}

/** The secret that an embedded feed asks for before it is trimmed. @throws Fault options/secret */
export function neededTrimSecret(values: TrimSecretSettings & { readonly feed: string }): string | undefined {
  if (isKafkaAddress(values.feed)) return undefined
  const secret = trimSecretIn(values)
  if (secret === undefined)
    throw new Fault(
      'options/secret',
      'a feed host lets only operators trim: give the secret that it was started with (--trim-secret-file, or DROVER_TRIM_SECRET)',
    )
  return secret
}

/** The cluster named by the option or by the feed's address. @throws Fault options/feed */
export function clusterIn({
  feed,
  cluster,
}: {
  readonly feed: string
  readonly cluster?: string | undefined
}) {
  const named = clusterOf(feed)
  if (named !== undefined && cluster !== undefined && named !== cluster)
    throw wrong(`--feed names the cluster ${named}, and --cluster ${cluster}: name one`)
  return named ?? cluster
}

/** An embedded feed knows its chain; a topic's name holds it. @throws Fault options/feed */
export function chainIn({
  feed,
  chainId,
}: {
  readonly feed: string
  readonly chainId?: number | undefined
}): number {
  if (chainId === undefined && isKafkaAddress(feed))
    throw wrong('a feed on Kafka is that of a chain: add --chain-id')
  return chainId ?? 0
}

/** The number that a new feed gets: that in the control store, or that in the address of a feed on Kafka. */
export function generationIn({
  feed,
  controlGeneration,
}: {
  readonly feed: string
  readonly controlGeneration?: number | undefined
}): number {
  return controlGeneration ?? (isKafkaAddress(feed) ? parseKafkaAddress(feed).generation : 1)
}

/** The cluster that an address names; undefined where it names none. */
function clusterOf(address: string): string | undefined {
  return isKafkaAddress(address) ? parseKafkaAddress(address).cluster : undefined
}

function securityOf(settings: FeedSettings): KafkaSecurity {
  const path = settings.kafkaAuthoritiesPath
  if (path !== undefined && !settings.kafkaTls)
    throw wrong('--kafka-ca says what TLS is checked with: add --kafka-tls')
  return {
    tlsAuthorities: settings.kafkaTls ? (path === undefined ? '' : readAuthorities(path)) : undefined,
    sasl: saslOf(settings),
  }
}

function saslOf({ kafkaSasl, kafkaUser, kafkaPassword }: FeedSettings): KafkaSasl | undefined {
  if (kafkaSasl === 'none') {
    if (kafkaUser === undefined && kafkaPassword === undefined) return undefined
    throw wrong('--kafka-user and --kafka-password need --kafka-sasl, which says how they are given')
  }
  if (kafkaUser === undefined || kafkaPassword === undefined)
    throw wrong(`--kafka-sasl ${kafkaSasl} needs --kafka-user and --kafka-password`)
  const mechanism = kafkaSasl.toUpperCase() as KafkaSasl['mechanism']
  return { mechanism, username: kafkaUser, password: kafkaPassword }
}

function readAuthorities(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    throw wrong(`--kafka-ca ${path} cannot be read: ${messageOf(error)}`)
  }
}

function wrong(message: string): Fault {
  return new Fault('options/feed', message)
}
