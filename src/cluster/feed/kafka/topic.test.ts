import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { ResponseError } from '@platformatic/kafka'
import type { Broker, BrokerView } from './broker.ts'
import { KafkaClient } from './client.ts'
import { openTopic } from './topic.ts'

type Settings = Record<string, string>

/** How the brokers of a service differ from Apache Kafka's. */
interface Service {
  /** Accepted for a new topic, but never reported. */
  readonly ignored?: readonly string[]
  /** Refused for a new topic. */
  readonly forbidden?: readonly string[]
  readonly defaults?: Settings
}

const CREATE_TOPICS = 19
const POLICY_VIOLATION = 44
const ADDRESSES = new Map([1, 2, 3].map((id) => [id, `broker${id}:9092`]))
const DURABILITY = ['flush.messages', 'unclean.leader.election.enable', 'min.insync.replicas']
const SAFE_DEFAULTS = { 'unclean.leader.election.enable': 'false', 'min.insync.replicas': '2' }
/** Follows `allowlist_topic_noop_confs` in Redpanda's src/v/kafka/server/handlers/topics/types.h. */
const REDPANDA: Service = { ignored: DURABILITY, defaults: { 'write.caching': 'false' } }

/** Simulates three brokers. Broker 1 believes that it leads, whatever `followers` report. */
function brokersOf(t: TestContext, { ignored = [], forbidden = [], defaults = {} }: Service) {
  const state = { created: undefined as Settings | undefined, followers: { leader: 1, leaderEpoch: 1 } }
  const warnings: string[] = []

  const handlers: Record<string, (first: never) => unknown> = {
    CreateTopics([topic]: [{ configs: { name: string; value: string }[] }]) {
      const refused = topic.configs.find(({ name }) => forbidden.includes(name))
      if (refused !== undefined)
        throw new ResponseError(CREATE_TOPICS, 7, { '/': [POLICY_VIOLATION, `${refused.name} is fixed`] }, {})
      state.created = Object.fromEntries(topic.configs.map(({ name, value }) => [name, value]))
    },
    DescribeConfigs() {
      const all = Object.entries({ ...defaults, ...state.created }).map(([name, value]) => ({ name, value }))
      return { results: [{ configs: all.filter(({ name }) => !ignored.includes(name)) }] }
    },
    ListOffsets: () => ({ topics: [{ partitions: [{ offset: 0n }] }] }),
    DescribeLogDirs: () => ({ results: [] }),
  }
  const connection = {
    request: async (name: string, argumentsFor: () => [never]) => handlers[name]?.(argumentsFor()[0]),
    isClosed: () => false,
    close() {},
  }
  const view = async (address: string): Promise<BrokerView> => {
    const election = address === ADDRESSES.get(1) ? { leader: 1, leaderEpoch: 1 } : state.followers
    const topic = { id: 't', partitions: 1, replicas: [1, 2, 3], inSync: [1, 2, 3], ...election }
    return { addresses: ADDRESSES, controller: 1, topic: state.created && topic }
  }
  const client = new KafkaClient(
    [...ADDRESSES.values()],
    (address) => ({ view: () => view(address), connect: () => connection, close() {} }) as unknown as Broker,
  )

  const open = async (allowRetention = false) => {
    const warn = (message: string) => void warnings.push(message)
    const partition = await openTopic(client, { topic: 'feed', mayCreate: true, allowRetention, warn })
    t.after(() => partition.close())
    return partition
  }
  return { open, state, warnings }
}

test('openTopic accepts three copies on Redpanda, with one warning that suggests no command', async (t) => {
  const { open, warnings } = brokersOf(t, REDPANDA)
  await open()

  assert.equal(warnings.length, 1)
  for (const setting of DURABILITY) assert.ok(warnings[0]?.includes(setting), setting)
  assert.doesNotMatch(warnings.join(), /kafka-configs|undefined/)
})

test('openTopic keeps the check for a deposed leader if min.insync.replicas is not reported', async (t) => {
  const { open, state } = brokersOf(t, REDPANDA)
  const partition = await open()

  state.followers = { leader: 2, leaderEpoch: 2 }
  await assert.rejects(partition.offsets(), { code: 'feed/lost', message: /has changed/ })
})

test("openTopic warns of Redpanda's write caching", async (t) => {
  const { open, warnings } = brokersOf(t, { ...REDPANDA, defaults: { 'write.caching': 'true' } })
  await open()
  assert.match(warnings.join(), /lacks write.caching=false, so a power cut/)
})

test('openTopic omits exactly the settings that a policy forbids', async (t) => {
  for (let subset = 0; subset < 2 ** DURABILITY.length; subset++) {
    const forbidden = DURABILITY.filter((_, bit) => subset & (1 << bit))
    const { open, state } = brokersOf(t, { forbidden, defaults: SAFE_DEFAULTS })
    await open()

    const omitted = DURABILITY.filter((setting) => state.created?.[setting] === undefined)
    assert.deepEqual(omitted, forbidden)
    assert.equal(state.created?.['retention.ms'], '-1')
    assert.equal(state.created?.['write.caching'], undefined)
  }
})

test('openTopic refuses a wrong value that the brokers chose under their policy', async (t) => {
  const defaults = { ...SAFE_DEFAULTS, 'min.insync.replicas': '1' }
  const { open } = brokersOf(t, { forbidden: DURABILITY, defaults })
  await assert.rejects(open(), { code: 'feed/topic-settings', message: /min.insync.replicas is 1, not 2/ })
})

test('openTopic leaves retention to a policy only if the loss of history is accepted', async (t) => {
  const { open, state } = brokersOf(t, { forbidden: ['retention.ms'], defaults: { 'retention.ms': '1000' } })
  await assert.rejects(open(), {
    code: 'feed/topic-settings',
    message: /refuse to create the topic feed \(retention.ms is fixed\).*one partition/,
  })

  await open(true)
  assert.equal(state.created?.['min.insync.replicas'], '2')
})

test('KafkaPartition reports no size if the broker lists no log directory', async (t) => {
  const partition = await brokersOf(t, {}).open()
  assert.equal(await partition.bytes(), undefined)
})
