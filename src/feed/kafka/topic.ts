/**
 * Creates a feed's Kafka topic with the required settings, or validates an existing topic and reports the
 * command that corrects its settings.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, faultCode } from '#lib/fault.ts'
import type { KafkaClient, KafkaTopic } from './client.ts'
import { BATCH_BYTES_MAX } from './limits.ts'

/** One batch holds a part of a frame or several small records. */
const MESSAGE_BYTES = 8 << 20
const REPLICAS_WANTED = 3
/** How many times to poll for a topic that was just created. */
const POLLS_MAX = 50
const POLL_INTERVAL_MS = 100

interface Rule {
  readonly setting: string
  readonly wanted: string
  readonly holds: (value: string) => boolean
  /** Ignored for a topic that may delete old records. */
  readonly isRetention?: true
}

/**
 * Settings that every feed needs. Kafka must not delete records by itself, unless the operator allows it: a
 * new replica may need them.
 */
const ALWAYS: readonly Rule[] = [
  { setting: 'cleanup.policy', wanted: 'delete', holds: (value) => value === 'delete' },
  { setting: 'retention.ms', wanted: '-1', holds: (value) => value === '-1', isRetention: true },
  { setting: 'retention.bytes', wanted: '-1', holds: (value) => value === '-1', isRetention: true },
  // Brokers reject records whose timestamp is an hour ahead. With LogAppendTime a master's wrong clock does
  // no harm.
  {
    setting: 'message.timestamp.type',
    wanted: 'LogAppendTime',
    holds: (value) => value === 'LogAppendTime',
  },
  {
    setting: 'max.message.bytes',
    wanted: String(MESSAGE_BYTES),
    holds: (value) => Number(value) > BATCH_BYTES_MAX,
  },
]
/** Ensures that a broker that missed an acknowledged record never becomes the leader. */
const TWO_REPLICAS: readonly Rule[] = [
  { setting: 'unclean.leader.election.enable', wanted: 'false', holds: (value) => value === 'false' },
]
/**
 * With three replicas, an acknowledged record also survives the loss of one broker. With two, this setting
 * would require both brokers to be up at all times.
 */
const THREE_REPLICAS: readonly Rule[] = [
  { setting: 'min.insync.replicas', wanted: '2', holds: (value) => Number(value) >= 2 },
  ...TWO_REPLICAS,
]

/**
 * Looks up a feed's topic, creates it if allowed, and validates its settings.
 *
 * @param brokersInAddress number of brokers in the feed's address, so that a topic is not created with fewer
 *   replicas while one of them is down
 * @param mayCreate true for a master; a reader waits for a master to create the topic. A new topic keeps all
 *   records
 * @param allowRetention accept a topic whose retention deletes old records
 * @param warn receives a message if the topic has fewer replicas than the brokers could hold, for example
 *   because some brokers were added later
 * @throws Fault feed/topic-missing, feed/topic-settings, feed/lost
 */
export async function openTopic(
  client: KafkaClient,
  {
    topic,
    where,
    brokersInAddress,
    mayCreate,
    allowRetention,
    warn,
  }: {
    readonly topic: string
    readonly where: string
    readonly brokersInAddress: number
    readonly mayCreate: boolean
    readonly allowRetention: boolean
    readonly warn?: ((message: string) => void) | undefined
  },
): Promise<KafkaTopic> {
  let found = await client.topic(topic)
  const isNew = found === undefined
  if (isNew && mayCreate) {
    const brokers = Math.max(await client.brokers(), brokersInAddress)
    const replicas = brokers >= REPLICAS_WANTED ? REPLICAS_WANTED : 1
    await client.create(topic, replicas, wantedOf(rulesFor(replicas, false)))
    // The brokers learn of a new topic one after another.
    for (let polls = 0; found === undefined && polls < POLLS_MAX; polls++) {
      await sleep(POLL_INTERVAL_MS)
      found = await client.topic(topic)
    }
  }
  if (found === undefined || found.leader < 0)
    throw new Fault(
      'feed/topic-missing',
      found === undefined
        ? `there is no topic ${topic} at ${where}: start a master, which creates it`
        : `the topic ${topic} at ${where} has no leader: its brokers are down`,
      { topic },
    )
  const problem = await validateTopic(client, topic, found)
  if (problem !== undefined) throw new Fault('feed/topic-settings', problem, { topic })
  if (isNew) await untilReadable(client, topic)
  if (warn !== undefined && found.replicas < REPLICAS_WANTED) {
    const brokers = await client.brokers()
    if (brokers >= REPLICAS_WANTED) warn(lowReplicationWarning(topic, found.replicas, brokers))
  }
  return found

  async function validateTopic(
    from: KafkaClient,
    name: string,
    metadata: KafkaTopic,
  ): Promise<string | undefined> {
    if (metadata.partitions !== 1)
      return `the topic ${name} has ${metadata.partitions} partitions, but a feed needs exactly one: delete the topic, and a master creates it again`
    const settings = await from.settings(name)
    const broken = rulesFor(metadata.replicas, allowRetention).filter(
      ({ setting, holds }) => !holds(settings.get(setting) ?? ''),
    )
    if (broken.length === 0) return undefined
    const mismatches = broken.map(
      ({ setting, wanted }) => `${setting} is ${settings.get(setting)}, not ${wanted}`,
    )
    const corrections = broken.map(({ setting, wanted }) => `${setting}=${wanted}`).join(',')
    const hint = broken.some(({ isRetention }) => isRetention)
      ? ' (or accept the loss of old records with --kafka-allow-retention)'
      : ''
    return `the topic ${name} cannot hold a feed (${mismatches.join('; ')}); correct it with: kafka-configs.sh --bootstrap-server ${where} --alter --entity-type topics --entity-name ${name} --add-config ${corrections}${hint}`
  }
}

/**
 * Waits until a new topic is readable. A broker lists it before creating the partition's files, and rejects
 * reads until then.
 */
async function untilReadable(client: KafkaClient, topic: string): Promise<void> {
  for (const endMs = performance.now() + POLLS_MAX * POLL_INTERVAL_MS; ; await sleep(POLL_INTERVAL_MS))
    try {
      return void (await client.offsets(topic))
    } catch (error) {
      if (faultCode(error) !== 'feed/lost' || performance.now() > endMs) throw error
    }
}

function rulesFor(replicas: number, allowRetention: boolean): readonly Rule[] {
  const more = replicas >= REPLICAS_WANTED ? THREE_REPLICAS : replicas > 1 ? TWO_REPLICAS : []
  return [...ALWAYS, ...more].filter(({ isRetention }) => !(allowRetention && isRetention))
}

function wantedOf(rules: readonly Rule[]): Record<string, string> {
  return Object.fromEntries(rules.map(({ setting, wanted }) => [setting, wanted]))
}

function lowReplicationWarning(topic: string, replicas: number, brokers: number): string {
  const copies = replicas === 1 ? '1 copy' : `${replicas} copies`
  return `the topic ${topic} has ${copies} on ${brokers} brokers, so one failed disk can lose acknowledged records; give it ${REPLICAS_WANTED} copies with kafka-reassign-partitions.sh, then set min.insync.replicas=2`
}
