/**
 * Thin Kafka client, and the only module that uses @platformatic/kafka. It offers the few requests that a
 * feed needs, applies the feed's limits, and converts Kafka's errors to Faults. It has no consumer groups,
 * streams or endless retries: after a Fault the caller reopens the feed.
 */
import { Admin, Consumer, Producer, type ResponseError } from '@platformatic/kafka'
import { Fault, messageOf } from '#lib/fault.ts'
import type { KafkaSecurity } from './address.ts'
import { kafkaLimits } from './limits.ts'

/** Timeout for connecting to one broker, after which the next one is tried. */
const CONNECT_TIMEOUT_MS = 2_000

export interface KafkaTopic {
  readonly id: string
  readonly leader: number
  readonly partitions: number
  readonly replicas: number
}

export interface KafkaRecord {
  readonly position: number
  readonly value: Uint8Array
  readonly headers: readonly (readonly [Buffer | null, Buffer | null])[]
}

/** All connections of one feed. They stay open until `close`. */
export interface KafkaClient {
  /** Returns the topic's metadata, or undefined if it does not exist. */
  topic(name: string): Promise<KafkaTopic | undefined>
  /** Number of brokers in the cluster. */
  brokers(): Promise<number>
  settings(topic: string): Promise<ReadonlyMap<string, string>>
  /** Creates a topic. Does nothing if it already exists. */
  create(topic: string, replicas: number, settings: Readonly<Record<string, string>>): Promise<void>
  /** Deletes the topic and all its records. */
  remove(topic: string): Promise<void>
  /** Size of the partition on its leader's disk. */
  bytes(topic: string, leader: number): Promise<number>
  /** Deletes all records before position `first`. */
  trim(topic: string, first: number): Promise<void>
  /** Returns the first retained position, and the position after the last record. */
  offsets(topic: string): Promise<{ readonly first: number; readonly next: number }>
  /** Appends records and returns the position of the first. */
  append(topic: string, values: readonly KafkaValue[]): Promise<number>
  reader(topic: string, metadata: KafkaTopic): KafkaReader
  close(): Promise<void>
}

export interface KafkaValue {
  readonly value: Uint8Array
  readonly headers: ReadonlyMap<Buffer, Buffer>
}

/** A separate connection, so that waiting for a record does not delay other requests. */
export interface KafkaReader {
  /**
   * Records from position `from` on. Empty if none arrives within `waitMs`.
   * @throws Fault feed/too-old, feed/lost
   */
  fetch(from: number, limits: { readonly maxBytes: number; readonly waitMs: number }): Promise<KafkaRecord[]>
  close(): Promise<void>
}

const REQUEST_MS = kafkaLimits.kafkaRequestTimeoutMs.value
const APPEND_MS = kafkaLimits.kafkaAppendTimeoutMs.value
/**
 * All retries fit into the time of one append. A leader election takes one or two seconds, and an idempotent
 * producer can retry safely.
 */
const APPEND_RETRIES = 20
const RETRY_MS = 200
const ALL_IN_SYNC = -1
const PARTITION = 0
const EARLIEST = -2n
const LATEST = -1n
const TOPIC_RESOURCE = 2
const READ_UNCOMMITTED = 0
/** Attribute of a control batch, which holds a transaction's markers and no records. */
const CONTROL = 0x20
/** Error codes of Node and OpenSSL for a rejected certificate. */
const CERTIFICATE = /^ERR_TLS_CERT_|^CERT_|SELF_SIGNED_CERT|^UNABLE_TO_(?:GET_ISSUER|VERIFY)/

/**
 * Creates a Kafka client for one feed.
 *
 * @param firstBroker index of the broker to contact first; the others are used only if it refuses connections
 */
export function openKafkaClient(
  brokers: readonly string[],
  security: KafkaSecurity,
  firstBroker = 0,
): KafkaClient {
  const { tlsAuthorities, sasl } = security
  const base = {
    clientId: 'drover',
    bootstrapBrokers: [...brokers.slice(firstBroker), ...brokers.slice(0, firstBroker)],
    connectTimeout: CONNECT_TIMEOUT_MS,
    requestTimeout: REQUEST_MS,
    timeout: REQUEST_MS,
    retries: 0,
    autocreateTopics: false,
    ...(tlsAuthorities !== undefined && { tls: tlsAuthorities === '' ? {} : { ca: tlsAuthorities } }),
    ...(sasl !== undefined && { sasl: { ...sasl } }),
  }
  const admin = new Admin(base)
  const producer = new Producer<Buffer, Buffer, Buffer, Buffer>({
    ...base,
    idempotent: true,
    acks: ALL_IN_SYNC,
    retries: APPEND_RETRIES,
    retryDelay: RETRY_MS,
  })
  const readers = new Set<KafkaReader>()
  const where = brokers.join(',')
  return {
    ...adminRequests(admin, where),
    append: (topic, values) => append(producer, { topic, values }, where),
    reader(topic, metadata) {
      const reader = openReader(topic, metadata, base, where)
      readers.add(reader)
      return { ...reader, close: () => reader.close().finally(() => readers.delete(reader)) }
    },
    async close() {
      // Closing a broken connection fails, and that error is of no use.
      await Promise.allSettled([
        ...[...readers].map((reader) => reader.close()),
        producer.close(),
        admin.close(),
      ])
    },
  }
}

/** The requests that read and change topics. `where` names the brokers in errors. */
function adminRequests(admin: Admin, where: string): Omit<KafkaClient, 'append' | 'reader' | 'close'> {
  const request = async <T>(what: string, send: () => Promise<T>): Promise<T> => {
    try {
      return await send()
    } catch (error) {
      throw faultOf(error, where, what)
    }
  }
  return {
    topic: (name) =>
      request(`get metadata of topic ${name}`, async () => {
        try {
          const found = (await admin.metadata({ topics: [name], forceUpdate: true })).topics.get(name)
          const [first] = found?.partitions ?? []
          if (found === undefined || first === undefined) return undefined
          const { id, partitionsCount: partitions } = found
          return { id, partitions, leader: first.leader, replicas: first.replicas.length }
        } catch (error) {
          if (isUnknownTopic(error)) return undefined
          throw error
        }
      }),
    brokers: () =>
      request(
        'list brokers',
        async () => (await admin.metadata({ topics: [], forceUpdate: true })).brokers.size,
      ),
    settings: (topic) =>
      request(`get settings of topic ${topic}`, async () => {
        const resources = [{ resourceType: TOPIC_RESOURCE, resourceName: topic }] as const
        const [found] = await admin.describeConfigs({ resources: [...resources] })
        return new Map((found?.configs ?? []).map(({ name, value }) => [name, value ?? '']))
      }),
    create: (topic, replicas, settings) =>
      request(`create topic ${topic}`, async () => {
        const configs = Object.entries(settings).map(([name, value]) => ({ name, value }))
        try {
          await admin.createTopics({ topics: [topic], partitions: 1, replicas, configs })
        } catch (error) {
          if (!kafkaCodes(error).includes('TOPIC_ALREADY_EXISTS')) throw error
        }
      }),
    remove: (topic) => request(`delete topic ${topic}`, () => admin.deleteTopics({ topics: [topic] })),
    trim: (name, first) =>
      request(`trim topic ${name}`, async () => {
        const partitions = [{ partition: PARTITION, offset: BigInt(first) }]
        await admin.deleteRecords({ topics: [{ name, partitions }] })
      }),
    bytes: (topic, leader) =>
      request(`get size of topic ${topic}`, async () => {
        const found = await admin.describeLogDirs({ topics: [{ name: topic, partitions: [PARTITION] }] })
        const dirs = found.filter(({ broker }) => broker === leader).flatMap(({ results }) => results)
        const partitions = dirs.flatMap(({ topics }) => topics.flatMap((one) => one.partitions))
        return partitions.reduce((sum, { partitionSize }) => sum + Number(partitionSize), 0)
      }),
    offsets: (name) =>
      request(`get offsets of topic ${name}`, async () => {
        const at = async (timestamp: bigint): Promise<number> => {
          const partitions = [{ partitionIndex: PARTITION, timestamp }]
          const [topic] = await admin.listOffsets({ topics: [{ name, partitions }] })
          return Number(topic?.partitions[0]?.offset ?? 0)
        }
        // In parallel, because a master that takes over from another requests this before each block.
        const [first, next] = await Promise.all([at(EARLIEST), at(LATEST)])
        return { first, next }
      }),
  }
}

async function append(
  producer: Producer<Buffer, Buffer, Buffer, Buffer>,
  { topic, values }: { readonly topic: string; readonly values: readonly KafkaValue[] },
  where: string,
): Promise<number> {
  const messages = values.map(({ value, headers }) => ({
    topic,
    partition: PARTITION,
    value: Buffer.from(value.buffer, value.byteOffset, value.byteLength),
    headers: new Map(headers),
  }))
  let timer: NodeJS.Timeout | undefined
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`no response within ${APPEND_MS} ms`)), APPEND_MS)
  })
  try {
    const { offsets } = await Promise.race([producer.send({ messages }), timeout])
    const [first] = offsets ?? []
    if (first === undefined) throw new Error('the broker returned no offset')
    return Number(first.offset)
  } catch (error) {
    throw appendFault(error, where)
  } finally {
    clearTimeout(timer)
  }
}

function openReader(
  topic: string,
  { id, leader }: KafkaTopic,
  base: ConstructorParameters<typeof Admin>[0],
  where: string,
): KafkaReader {
  const consumer = new Consumer<Buffer, Buffer, Buffer, Buffer>({ ...base, groupId: 'none' })
  consumer.topics.track(topic)
  return {
    async fetch(from, { maxBytes, waitMs }) {
      const partition = {
        partition: PARTITION,
        fetchOffset: BigInt(from),
        partitionMaxBytes: maxBytes,
        currentLeaderEpoch: -1,
        lastFetchedEpoch: -1,
      }
      try {
        const { responses } = await consumer.fetch({
          node: leader,
          minBytes: 1,
          maxWaitTime: waitMs,
          maxBytes,
          isolationLevel: READ_UNCOMMITTED,
          topics: [{ topicId: id, partitions: [partition] }],
        })
        const out: KafkaRecord[] = []
        for (const batch of responses[0]?.partitions[0]?.records ?? []) {
          if ((batch.attributes & CONTROL) !== 0) continue
          for (const { offsetDelta, value, headers } of batch.records) {
            const position = Number(batch.firstOffset) + offsetDelta
            // The batch that contains `from` may start at an earlier position.
            if (position >= from) out.push({ position, value: value ?? new Uint8Array(), headers })
          }
        }
        return out
      } catch (error) {
        throw faultOf(error, where, `read from position ${from}`)
      }
    },
    close: () => consumer.close(true),
  }
}

function faultOf(error: unknown, where: string, what: string): Fault {
  const codes = kafkaCodes(error)
  const detail = { brokers: where, codes }
  const cause = { cause: error }
  if (codes.includes('OFFSET_OUT_OF_RANGE')) {
    const message = `the feed at ${where} does not have the requested position: ${what}`
    return new Fault('feed/too-old', message, detail, cause)
  }
  const isUnknownUser =
    codes.includes('PLT_KFK_AUTHENTICATION') || codes.some((code) => code.startsWith('SASL_'))
  if (isUnknownUser || codes.some((code) => code.endsWith('AUTHORIZATION_FAILED'))) {
    const message = isUnknownUser
      ? `the brokers at ${where} rejected the credentials: check --kafka-sasl, --kafka-user and the password`
      : `the brokers at ${where} denied permission to ${what} (${codes.join(', ')})`
    return new Fault('feed/rejected', message, detail, cause)
  }
  if (codes.some((code) => CERTIFICATE.test(code))) {
    const message = `the certificate of the brokers at ${where} is not accepted: ${reasonOf(error)}: check --kafka-ca and the names in the certificate`
    return new Fault('feed/rejected', message, detail, cause)
  }
  const message = `the feed at ${where} cannot be reached: ${what}: ${reasonOf(error)}`
  return new Fault('feed/lost', message, detail, cause)
}

function appendFault(error: unknown, where: string): Fault {
  const codes = kafkaCodes(error)
  if (codes.includes('MESSAGE_TOO_LARGE') || codes.includes('RECORD_LIST_TOO_LARGE'))
    return new Fault(
      'feed/record-too-large',
      `record is too large for the topic at ${where}: its max.message.bytes was changed`,
      { brokers: where },
      { cause: error },
    )
  const fault = faultOf(error, where, 'append')
  return fault.code === 'feed/rejected'
    ? fault
    : new Fault(
        'feed/append-unknown',
        `an append to the feed at ${where} may or may not have been written: ${reasonOf(error)}`,
        { brokers: where, codes },
        { cause: error },
      )
}

/**
 * Detects a missing topic. The client library sometimes reports it with its own error, which lacks Kafka's
 * code.
 */
function isUnknownTopic(error: unknown): boolean {
  return (
    kafkaCodes(error).includes('UNKNOWN_TOPIC_OR_PARTITION') || reasonOf(error).startsWith('Unknown topic')
  )
}

/** Collects the Kafka and client library error codes from an error and all errors nested in it. */
function kafkaCodes(error: unknown): string[] {
  const { apiId, code, errors, cause } = (error ?? {}) as Partial<ResponseError> & { apiId?: unknown }
  const own = [apiId, code].filter((one): one is string => typeof one === 'string')
  const inner = [...(Array.isArray(errors) ? errors : []), ...(cause === undefined ? [] : [cause])]
  return [...own, ...inner.flatMap(kafkaCodes)]
}

/** Returns the innermost error messages. The outer ones only report that something failed. */
function reasonOf(error: unknown): string {
  const { errors, cause } = (error ?? {}) as { errors?: unknown[]; cause?: unknown }
  if (Array.isArray(errors) && errors.length > 0) return [...new Set(errors.map(reasonOf))].join('; ')
  return cause instanceof Error ? reasonOf(cause) : messageOf(error)
}
