/**
 * Creates a feed's Kafka topic with the required settings, or validates an existing topic and reports the
 * command that corrects its settings. In this file, the replicas of a topic are the brokers' copies of it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { KafkaTopic } from './broker.ts'
import type { KafkaClient } from './client.ts'
import { BATCH_BYTES_MAX } from './limits.ts'
import { KafkaPartition } from './partition.ts'
import { kafkaCodes, reasonOf } from './faults.ts'

/**
 * The `max.message.bytes` of a new topic. It limits one batch, which holds a part of a frame or several small
 * records.
 */
const MESSAGE_BYTES = 8 << 20
const REPLICAS_WANTED = 3
/** How long to poll for a topic that was just created. */
const NEW_TOPIC_WAIT_MS = 10_000
const POLL_INTERVAL_MS = 100

/** A requirement on one setting of the topic. */
interface Rule {
  readonly setting: string
  /** The value that a new topic is given. */
  readonly wanted: string
  /** Checks whether the value of an existing topic is acceptable. */
  readonly holds: (value: string) => boolean
  /** Set if the rule does not apply when the operator allows the topic to delete old records. */
  readonly isRetention?: true
  /**
   * What can happen to a topic without the setting. A rule with a risk is optional, and breaking it only
   * causes a warning.
   */
  readonly risk?: string
  /** Set if only some brokers have the setting. It is then neither given to a new topic, nor missed. */
  readonly isVendorSpecific?: true
}

/**
 * Settings that every feed needs. Kafka must not delete records by itself, unless the operator allows it: a
 * new replica may need them.
 */
const ALWAYS: readonly Rule[] = [
  { setting: 'cleanup.policy', wanted: 'delete', holds: (value) => value === 'delete' },
  { setting: 'retention.ms', wanted: '-1', holds: (value) => value === '-1', isRetention: true },
  { setting: 'retention.bytes', wanted: '-1', holds: (value) => value === '-1', isRetention: true },
  // Let the broker set the timestamps, so that a master's wrong clock does no harm. Brokers reject records
  // whose timestamp is an hour ahead.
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
  // Sync every record to disk, which by default happens only after it is acknowledged. Some managed brokers
  // do not offer this setting.
  {
    setting: 'flush.messages',
    wanted: '1',
    holds: (value) => value === '1',
    risk: 'a power cut can lose acknowledged records',
  },
  // Redpanda syncs before it acknowledges, unless this setting is on.
  {
    setting: 'write.caching',
    wanted: 'false',
    holds: (value) => value !== 'true',
    risk: 'a power cut can lose acknowledged records',
    isVendorSpecific: true,
  },
]
/**
 * Further settings for two replicas. They ensure that a broker that missed an acknowledged record never
 * becomes the leader.
 */
const TWO_REPLICAS: readonly Rule[] = [
  { setting: 'unclean.leader.election.enable', wanted: 'false', holds: (value) => value === 'false' },
]
/**
 * Further settings for three or more replicas, with which an acknowledged record also survives the loss of
 * one broker. With only two replicas, `min.insync.replicas=2` would require both brokers to be up at all
 * times.
 */
const THREE_REPLICAS: readonly Rule[] = [
  { setting: 'min.insync.replicas', wanted: '2', holds: (value) => Number(value) >= 2 },
  ...TWO_REPLICAS,
]
/** The settings that a new topic may leave to the brokers if their policy demands it, the least important first. */
const DISPENSABLE = ['flush.messages', 'unclean.leader.election.enable', 'min.insync.replicas']

export interface TopicOptions {
  readonly topic: string
  /** Create the topic if it does not exist, as masters do. A new topic keeps all records. */
  readonly mayCreate: boolean
  /** Accept a topic whose retention deletes old records. */
  readonly allowRetention?: boolean
  /** Receives a message if a power cut or the loss of a broker could cost records or stop the feed. */
  readonly warn?: ((message: string) => void) | undefined
}

/**
 * Looks up a feed's topic, creates it if allowed, and validates its settings.
 *
 * @throws Fault feed/topic-missing, feed/topic-settings, feed/lost, feed/rejected
 */
export async function openTopic(client: KafkaClient, options: TopicOptions): Promise<KafkaPartition> {
  const { topic: name, mayCreate, warn } = options
  const existing = await client.topic(name)
  const topic = existing ?? (mayCreate ? await createTopic(client, options) : undefined)
  if (topic === undefined || topic.leader < 0) {
    const message =
      topic === undefined
        ? `there is no topic ${name} at ${client.where}: start a master, which creates it`
        : `the topic ${name} at ${client.where} has no leader: its brokers are down`
    throw new Fault('feed/topic-missing', message, { topic: name })
  }

  const { problem, warnings, minInSync } = await inspectTopic(client, topic, options)
  if (problem !== undefined) throw new Fault('feed/topic-settings', problem, { topic: name })
  for (const warning of warnings) warn?.(warning)

  const partition = new KafkaPartition(name, { topic, minInSync }, client)
  try {
    if (existing === undefined) await untilReadable(partition)
    return partition
  } catch (error) {
    await partition.close()
    throw error
  }
}

/**
 * Reads a topic's settings. A `problem` makes it unusable as a feed, while `warnings` concern its durability.
 * A setting that the brokers do not report is never a problem. Redpanda, which replicates by Raft, ignores
 * several.
 *
 * @throws Fault feed/lost, feed/rejected
 */
export async function inspectTopic(
  client: KafkaClient,
  { partitions, replicas: { length: replicas } }: KafkaTopic,
  { topic: name, allowRetention = false }: Pick<TopicOptions, 'topic' | 'allowRetention'>,
): Promise<{ problem: string | undefined; warnings: readonly string[]; minInSync: number }> {
  const settings = await client.settings(name)
  // Assume a majority if the brokers do not say, because a 1 would turn off the check for a deposed leader.
  const minInSync = Number(settings.get('min.insync.replicas') ?? Math.floor(replicas / 2) + 1)

  const warnings: string[] = []
  if (replicas < REPLICAS_WANTED && client.brokerCount() >= REPLICAS_WANTED)
    warnings.push(lowReplicationWarning(name, replicas, client.brokerCount()))
  if (replicas >= REPLICAS_WANTED && minInSync >= replicas)
    warnings.push(
      `the topic ${name} has min.insync.replicas=${minInSync}, so the loss of any broker stops the feed; set it to 2`,
    )

  if (partitions !== 1) {
    const problem = `the topic ${name} has ${partitions} partitions, but a feed needs exactly one: delete the topic, and a master creates it again`
    return { problem, warnings, minInSync }
  }

  const rules = rulesFor(replicas, allowRetention)
  const unreported = rules.filter(
    ({ setting, isVendorSpecific }) => !settings.has(setting) && !isVendorSpecific,
  )
  if (unreported.length > 0)
    warnings.push(
      `the brokers do not report ${unreported.map(({ setting }) => setting).join(', ')} for the topic ${name}; check that they never lose an acknowledged record (Redpanda needs no settings for replication or flushing)`,
    )

  // An optional setting that is not met causes a warning, and a required one a problem.
  const command = `kafka-configs.sh --bootstrap-server ${client.where} --alter --entity-type topics --entity-name ${name} --add-config`
  const unmet = rules.filter(({ setting, holds }) => {
    const value = settings.get(setting)
    return value !== undefined && !holds(value)
  })
  for (const { setting, wanted, risk } of unmet)
    if (risk !== undefined)
      warnings.push(
        `the topic ${name} lacks ${setting}=${wanted}, so ${risk}; set it with: ${command} ${setting}=${wanted}`,
      )

  const broken = unmet.filter(({ risk }) => risk === undefined)
  if (broken.length === 0) return { problem: undefined, warnings, minInSync }
  const mismatches = broken.map(
    ({ setting, wanted }) => `${setting} is ${settings.get(setting)}, not ${wanted}`,
  )
  const corrections = broken.map(({ setting, wanted }) => `${setting}=${wanted}`).join(',')
  const hint = broken.some(({ isRetention }) => isRetention)
    ? ' (or accept the loss of old records with --accept-history-loss)'
    : ''
  const problem = `the topic ${name} cannot hold a feed (${mismatches.join('; ')}); correct it with: ${command} ${corrections}${hint}`
  return { problem, warnings, minInSync }
}

/**
 * Creates the topic with as many replicas as the cluster allows, up to three, and waits until the brokers
 * list it. Returns undefined if they do not in time. With three or more bootstrap addresses, it accepts no
 * fewer than three replicas.
 *
 * The number of replicas is found by trying, because brokers do not list one that is down, and only the
 * controller knows how many there are.
 */
async function createTopic(client: KafkaClient, options: TopicOptions): Promise<KafkaTopic | undefined> {
  const name = options.topic
  const fewest = client.bootstrap.length >= REPLICAS_WANTED ? REPLICAS_WANTED : 1
  let replicas = REPLICAS_WANTED
  while (!(await tryCreate(client, replicas, options))) {
    replicas--
    if (replicas < fewest)
      throw new Fault(
        'feed/topic-missing',
        `cannot create the topic ${name}: fewer than ${fewest} brokers have ever joined the cluster at ${client.where}. Start the others`,
        { topic: name },
      )
  }

  // Poll for the topic, because the brokers learn of a new one only after a delay.
  const endMs = performance.now() + NEW_TOPIC_WAIT_MS
  for (;;) {
    const topic = await client.topic(name)
    if (topic !== undefined || performance.now() > endMs) return topic
    await sleep(POLL_INTERVAL_MS)
  }
}

/**
 * Creates the topic with as many of its settings as the brokers' policy allows. Returns false if brokers are
 * missing.
 *
 * @throws Fault feed/topic-settings if the policy forbids a setting that a feed needs
 */
async function tryCreate(
  client: KafkaClient,
  replicas: number,
  { topic: name, allowRetention = false }: TopicOptions,
): Promise<boolean> {
  const rules = rulesFor(replicas, false).filter(({ isVendorSpecific }) => !isVendorSpecific)

  // Try each combination, because a refusal names the forbidden setting only in prose, if at all.
  let attempts = [rules]
  for (const dispensable of DISPENSABLE)
    if (rules.some(({ setting }) => setting === dispensable))
      attempts = [
        ...attempts,
        ...attempts.map((kept) => kept.filter(({ setting }) => setting !== dispensable)),
      ]
  if (allowRetention)
    attempts = [...attempts, ...attempts.map((kept) => kept.filter(({ isRetention }) => !isRetention))]

  let refusal: unknown
  for (const kept of attempts)
    try {
      return await client.create(name, replicas, wantedOf(kept))
    } catch (error) {
      if (!kafkaCodes(error).some((code) => code === 'POLICY_VIOLATION' || code === 'INVALID_CONFIG'))
        throw error
      refusal = error
    }

  const needed = attempts.at(-1)?.map(({ setting, wanted }) => `${setting}=${wanted}`)
  const message = `the brokers at ${client.where} refuse to create the topic ${name} (${reasonOf(refusal)}): have it created with one partition and ${needed?.join(',')}`
  throw new Fault('feed/topic-settings', message, { topic: name }, { cause: refusal })
}

/**
 * Waits until a new topic is readable. A broker lists it before creating the partition's files, and rejects
 * reads until then.
 */
async function untilReadable(partition: KafkaPartition): Promise<void> {
  const endMs = performance.now() + NEW_TOPIC_WAIT_MS
  for (;;) {
    try {
      await partition.offsets()
      return
    } catch (error) {
      if (faultCode(error) !== 'feed/lost' || performance.now() > endMs) throw error
    }
    await sleep(POLL_INTERVAL_MS)
  }
}

/** Returns the rules that apply to a topic with this many replicas. */
function rulesFor(replicas: number, allowRetention: boolean): readonly Rule[] {
  const rules = [...ALWAYS]
  if (replicas >= REPLICAS_WANTED) rules.push(...THREE_REPLICAS)
  else if (replicas > 1) rules.push(...TWO_REPLICAS)
  return rules.filter(({ isRetention }) => !(allowRetention && isRetention))
}

function wantedOf(rules: readonly Rule[]): Record<string, string> {
  return Object.fromEntries(rules.map(({ setting, wanted }) => [setting, wanted]))
}

function lowReplicationWarning(topic: string, replicas: number, brokers: number): string {
  const copies = replicas === 1 ? '1 copy' : `${replicas} copies`
  return `the topic ${topic} has ${copies} on ${brokers} brokers, so one failed disk can lose acknowledged records; give it ${REPLICAS_WANTED} copies with kafka-reassign-partitions.sh, then set min.insync.replicas=2`
}
