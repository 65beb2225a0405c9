/**
 * Opens the feed from command-line options. It is either a Kafka topic, or *embedded*, which means that
 * Drover's own feed host stores it. The rest of the code sees the same record log interface for both.
 */
import { hostname } from 'node:os'
import type { Role } from '#cluster/net/handshake-machine.ts'
import type { PeerTable } from '#cluster/net/peers.ts'
import { openRemoteRecordLog } from '#cluster/feed/client/remote-record-log.ts'
import { Fault } from '#base/lib/fault.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { isKafkaAddress, parseKafkaAddress, topicOf } from '#cluster/feed/kafka/address.ts'
import { createResolver } from '#base/io/node/net/resolver.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import type { TrimmableLog } from '#base/io/record-log/record-log.ts'
import { kafkaOptions, securityOf, withRenewedTls } from './credentials/kafka.ts'
import { readChainId } from './expected-chain.ts'
import {
  resolveSecret,
  secretOptions,
  resolveTrimSecret,
  type TrimSecretSettings,
} from './credentials/secret.ts'
import { tlsOptions, transportFor } from './credentials/tls.ts'

/**
 * Matches the suffix with which the address of an embedded feed names its generation. Generation 1 needs
 * none.
 */
const GENERATION = /\?generation=(\d+)$/

/** Options of every command that opens a feed, in addition to `--feed`. */
export const feedOptions = {
  ...secretOptions,
  ...tlsOptions,
  ...kafkaOptions,
  acceptHistoryLoss: {
    flag: 'accept-history-loss',
    type: 'switch',
    group: 'Kafka',
    help: 'Accept a topic whose retention policy deletes old records. New masters and replicas then need a snapshot',
  },
} as const satisfies OptionTable

export type FeedSettings = OptionValues<typeof feedOptions>

/** Opens a connection to the feed. Call it again to reconnect. */
export type FeedOpener = () => Promise<TrimmableLog>

/**
 * Validates the feed options and returns a function that connects to the feed. For an embedded feed, this
 * thread must have called `installPrebuiltWasm`, because the handshake needs its hash functions.
 *
 * @param mayCreate whether to create a missing Kafka topic, as masters do
 * @param role the role of this process, for the feed host's log
 * @param trimSecret authorizes an operator to trim an embedded feed
 * @param warn called if a topic is accepted although its configuration could be safer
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
    peers,
  }: {
    readonly chainId: bigint | number
    readonly mayCreate: boolean
    readonly role?: Role
    readonly trimSecret?: string | undefined
    readonly warn?: (message: string) => void
    readonly peers?: PeerTable
  },
): FeedOpener {
  if (!isKafkaAddress(address)) {
    const service = trimSecret === undefined ? 'feed' : 'trim'
    const secret = trimSecret ?? resolveSecret(settings)
    const cluster = generationName(resolveGeneration({ feed: address }))
    const call = { role, cluster, name: `${hostname()}/${process.pid}`, service, secret } as const
    const deps = { transport: transportFor(settings), clock: createClock(), random: createRandom(), peers }
    return () => openRemoteRecordLog(address.replace(GENERATION, ''), call, deps)
  }

  const kafka = parseKafkaAddress(address)
  const topic = topicOf(kafka, chainId)
  let security = securityOf(settings)
  const resolver = createResolver()
  return async () => {
    // Import the Kafka library only when it is needed, because it takes most of a second to load, in each
    // thread.
    const { openKafkaRecordLog } = await import('#cluster/feed/kafka/record-log.ts')
    security = withRenewedTls(security, settings)
    return openKafkaRecordLog({
      brokers: kafka.brokers,
      peers,
      resolver,
      topic,
      mayCreate,
      allowRetention: settings.acceptHistoryLoss,
      warn,
      ...security,
    })
  }
}

/**
 * Returns the secret that authorizes trimming an embedded feed, or undefined for Kafka.
 *
 * @throws Fault options/secret if it is missing
 */
export function requireTrimSecret(
  values: TrimSecretSettings & { readonly feed: string },
): string | undefined {
  if (isKafkaAddress(values.feed)) return undefined

  const secret = resolveTrimSecret(values)
  if (secret === undefined)
    throw new Fault(
      'options/secret',
      "trimming an embedded feed requires the feed host's trim secret: set --trim-secret-file or DROVER_TRIM_SECRET",
    )
  return secret
}

/**
 * Returns the cluster name from `--cluster` or from a Kafka feed address.
 *
 * @throws Fault options/feed if the two differ
 */
export function resolveCluster({
  feed,
  cluster,
}: {
  readonly feed: string
  readonly cluster?: string | undefined
}) {
  const named = clusterOf(feed)
  if (named !== undefined && cluster !== undefined && named !== cluster)
    throw feedOptionFault(
      `--feed names cluster ${named}, but --cluster is ${cluster}: make them match, or remove --cluster`,
    )
  return named ?? cluster
}

/**
 * Returns the chain ID needed to open the feed. Kafka requires it because it is part of the topic name. An
 * embedded feed does not, so it gets 0.
 *
 * @throws Fault options/feed, options/invalid, options/genesis
 */
export function resolveChainId({
  feed,
  chain,
}: {
  readonly feed: string
  readonly chain: string | undefined
}): bigint {
  if (!isKafkaAddress(feed)) return 0n
  if (chain === undefined) throw feedOptionFault('a Kafka feed requires the chain ID: add --chain')
  return readChainId(chain)
}

/** Returns the generation in a feed's address, or 1 if it names none. */
export function resolveGeneration({ feed }: { readonly feed: string }): number {
  return isKafkaAddress(feed) ? parseKafkaAddress(feed).generation : Number(GENERATION.exec(feed)?.[1] ?? 1)
}

/**
 * Returns the name by which both sides identify an embedded feed in the handshake. It contains the
 * generation, because successive generations are served at the same address.
 */
export function generationName(generation: number): string {
  return `generation ${generation}`
}

/** Returns the cluster name in a Kafka address, or undefined for an embedded feed. */
function clusterOf(address: string): string | undefined {
  return isKafkaAddress(address) ? parseKafkaAddress(address).cluster : undefined
}

function feedOptionFault(message: string): Fault {
  return new Fault('options/feed', message)
}
