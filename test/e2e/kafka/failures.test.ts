/**
 * Failures of a Kafka feed: rejected credentials, the death of the leader among three brokers, and a topic
 * that is deleted while in use.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { type FeedOpener, feedOpener } from '#service/runtime/feed.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { KafkaSasl } from '#cluster/feed/kafka/address.ts'
import { openKafkaClient } from '#cluster/feed/kafka/client.ts'
import { openKafkaRecordLog } from '#cluster/feed/kafka/record-log.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { freePort } from '#test/support/free-port.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { leadingBroker, makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { textsOf } from './read-records.ts'

const OPEN = { tlsAuthorities: undefined, sasl: undefined }
const TOPIC = 'drover.test.1.1'
const CHAIN = { chainId: 1, mayCreate: false }
const RECOVERY_MS = 90_000

const fails = (code: string) => (error: unknown) => faultCode(error) === code

test('an unknown user and a wrong password get a clear error', {
  ...needs('kafka'),
  ...FULL_SIZE_ONLY,
}, async () => {
  const port = await freePort()
  const users = `127.0.0.1:${port}`
  const login = 'org.apache.kafka.common.security.plain.PlainLoginModule'
  const { brokers, end } = await makeBrokers(1, {
    listeners: [`USERS://${users}`],
    settings: {
      'listener.security.protocol.map': 'CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT',
      'sasl.enabled.mechanisms': 'PLAIN',
      'listener.name.users.plain.sasl.jaas.config': `${login} required user_drover="sesame";`,
    },
  })
  try {
    for (const broker of brokers) await broker.start()
    const open = (sasl: KafkaSasl | undefined): Promise<RecordLog> =>
      openKafkaRecordLog({ brokers: [users], topic: TOPIC, mayCreate: true, tlsAuthorities: undefined, sasl })
    const known: KafkaSasl = { mechanism: 'PLAIN', username: 'drover', password: 'sesame' }
    const log = await open(known)
    assert.deepEqual(await log.append([utf8('a')]), [0])
    await log.close()
    await assert.rejects(open({ ...known, password: 'sesam' }), fails('feed/rejected'))
    await assert.rejects(open({ ...known, mechanism: 'SCRAM-SHA-512' }), fails('feed/rejected'))
    await assert.rejects(open(undefined), fails('feed/lost')) // the broker closes the connection without an error
  } finally {
    await end()
  }
})

test('with three brokers the feed survives a dead or paused leader without losing, repeating or reordering records', {
  ...needs('kafka'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(300_000),
}, async () => {
  const { brokers, end } = await makeBrokers(3)
  try {
    const [late, ...soon] = brokers
    await Promise.all(soon.map((broker) => broker.start()))
    const addresses = brokers.map(({ address }) => address)
    let open: FeedOpener = () =>
      openKafkaRecordLog({ ...OPEN, brokers: addresses, topic: TOPIC, mayCreate: true })
    // The topic is not created with a lower replication factor: losing a broker could then lose acknowledged
    // records, and the factor is never checked again.
    await assert.rejects(open(), /fewer than 3 brokers have ever joined/)
    await late?.start()
    const opened = (): Promise<RecordLog> => waitFor('the feed', RECOVERY_MS, () => open())
    let log = await opened()
    const kafka = openKafkaClient(addresses, OPEN)
    const settings = await kafka.settings(TOPIC)
    assert.equal(settings.get('min.insync.replicas'), '2')
    assert.equal(settings.get('unclean.leader.election.enable'), 'false')
    assert.equal((await kafka.topic(TOPIC))?.replicas.length, 3)

    // A topic that was created while there was only one broker.
    await kafka.create('alone', 1, Object.fromEntries(settings))
    const warnings: string[] = []
    const warned = { brokers: addresses, warn: (message: string) => void warnings.push(message) }
    for (const topic of [TOPIC, 'alone'])
      await (await openKafkaRecordLog({ ...OPEN, ...warned, topic, mayCreate: true })).close()
    assert.match(warnings.join(), /^the topic alone has 1 copy on 3 brokers, .*kafka-reassign/)
    const unclean = { ...Object.fromEntries(settings), 'unclean.leader.election.enable': 'true' }
    await kafka.create('pair', 2, unclean)
    await assert.rejects(
      openKafkaRecordLog({ ...OPEN, brokers: addresses, topic: 'pair', mayCreate: true }),
      /unclean\.leader\.election\.enable is true, not false/,
    )

    const acknowledged: string[] = []
    const unknown = new Set<string>()
    const write = async (count: number): Promise<void> => {
      for (const until = acknowledged.length + count; acknowledged.length < until;) {
        const text = `record ${acknowledged.length + unknown.size}`
        try {
          await log.append([utf8(text)])
          acknowledged.push(text)
        } catch (error) {
          assert.match(faultCode(error) ?? String(error), /^feed\/(append-unknown|lost)$/)
          unknown.add(text)
          await log.close()
          log = await opened()
        }
      }
    }
    await write(20)
    await kafka.close()
    const leader = await leadingBroker(brokers, TOPIC)
    await leader.stop('SIGKILL')
    await write(20)
    // The brokers learn of a new leader one after another.
    await waitFor(
      'another leader',
      RECOVERY_MS,
      async () => (await leadingBroker(brokers, TOPIC)) !== leader || undefined,
    )
    await leader.start()
    await write(5)
    // The first broker in the list accepts connections but never answers.
    const silent = await waitFor('a leader', RECOVERY_MS, () => leadingBroker(brokers, TOPIC))
    const others = addresses.filter((address) => address !== silent.address)
    open = feedOpener(`kafka://${[silent.address, ...others].join(',')}/test`, NO_SECURITY, CHAIN)
    await log.close()
    log = await opened()
    silent.pause()
    try {
      await write(5)
    } finally {
      silent.resume()
    }

    assert.deepEqual(
      (await textsOf(log)).filter((text) => !unknown.has(text)),
      acknowledged,
    )
    await log.close()
  } finally {
    await end()
  }
})

test(
  'an open feed fails when its topic is deleted, and a recreated topic has a different identity',
  needs('kafka'),
  async () => {
    const { brokers, end } = await makeBrokers(1)
    try {
      for (const broker of brokers) await broker.start()
      const addresses = brokers.map(({ address }) => address)
      const open = (mayCreate: boolean): Promise<RecordLog> =>
        openKafkaRecordLog({ ...OPEN, brokers: addresses, topic: TOPIC, mayCreate })
      const log = await open(true)
      await log.append([utf8('a')])
      const kafka = openKafkaClient(addresses, OPEN)
      const tail = (async () => {
        for await (const records of log.tail(0, new AbortController().signal)) assert.equal(records.length, 1)
      })()
      const lost = assert.rejects(tail, fails('feed/lost'))
      await kafka.remove(TOPIC)
      await kafka.close()
      await lost
      await assert.rejects(log.append([utf8('b')]))
      await assert.rejects(open(false), fails('feed/topic-missing'))
      const again = await open(true)
      assert.notEqual(await again.identity(), await log.identity())
      await again.close()
      await log.close()
    } finally {
      await end()
    }
  },
)
