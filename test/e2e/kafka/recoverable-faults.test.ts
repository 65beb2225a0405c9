/**
 * Faults of a Kafka feed that an operator repairs. Drover reports them clearly, loses no record, and recovers
 * without a restart.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { utf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { KafkaSasl } from '#cluster/feed/kafka/address.ts'
import { openKafkaRecordLog } from '#cluster/feed/kafka/record-log.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { freePort } from '#test/support/free-port.ts'
import { mountSmallDisk, smallDisksMissing } from '#test/support/small-disk.ts'
import { type BrokerOptions, type KafkaBroker, makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { textsOf } from './read-records.ts'

const OPEN = { tlsAuthorities: undefined, sasl: undefined }
const TOPIC = 'drover.test.1.1'
const RECOVERY_MS = 90_000
const SMALL_DISK_MB = 64
const CONFIGS = 'kafka.admin.ConfigCommand'
const HOUR_MS = 3_600_000

const fails = (code: string, message: RegExp) => (error: unknown) => {
  assert.equal(faultCode(error), code, String(error))
  assert.match((error as Error).message, message)
  return true
}

async function withBroker(
  options: BrokerOptions,
  run: (broker: KafkaBroker) => Promise<void>,
): Promise<void> {
  const { brokers, end } = await makeBrokers(1, options)
  try {
    await brokers[0]?.start()
    await run(brokers[0] as KafkaBroker)
  } finally {
    await end()
  }
}

const opener = (broker: KafkaBroker) => (): Promise<RecordLog> =>
  openKafkaRecordLog({ ...OPEN, brokers: [broker.address], topic: TOPIC, mayCreate: true })

test(
  'the error for a too small max.message.bytes includes a command that fixes it',
  { ...needs('kafka'), ...FULL_SIZE_ONLY },
  () =>
    withBroker({}, async (broker) => {
      const open = opener(broker)
      const log = await open()
      const big = new Uint8Array(900_000).fill(1)
      assert.deepEqual(await log.append([big]), [0])
      const topic = ['--alter', '--entity-type', 'topics', '--entity-name', TOPIC]
      broker.command(CONFIGS, ...topic, '--add-config', 'max.message.bytes=100000')
      await assert.rejects(log.append([big]), fails('feed/record-too-large', /max\.message\.bytes/))
      assert.deepEqual(await log.append([utf8('small')]), [1])

      let errorMessage = ''
      await assert.rejects(open(), (error: Error) => {
        errorMessage = error.message
        return fails('feed/topic-settings', /max\.message\.bytes is 100000, not 8388608/)(error)
      })
      // Run the command from the message, like an operator. Only the script and the address differ.
      const repairArgs = /kafka-configs\.sh --bootstrap-server \S+ (.*)$/.exec(errorMessage)?.[1]
      assert.ok(repairArgs !== undefined, errorMessage)
      broker.command(CONFIGS, ...repairArgs.split(' '))
      const repaired = await waitFor('the topic to be repaired', RECOVERY_MS, open)
      assert.deepEqual(await repaired.append([big]), [2])
      await Promise.all([log.close(), repaired.close()])
    }),
)

test('a rejected user gets access as soon as it is added to the brokers, without a restart', {
  ...needs('kafka'),
  ...FULL_SIZE_ONLY,
}, async () => {
  const users = `127.0.0.1:${await freePort()}`
  const options: BrokerOptions = {
    listeners: [`USERS://${users}`],
    settings: {
      'listener.security.protocol.map': 'CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT',
      'sasl.enabled.mechanisms': 'SCRAM-SHA-512',
      'listener.name.users.scram-sha-512.sasl.jaas.config':
        'org.apache.kafka.common.security.scram.ScramLoginModule required;',
    },
  }
  await withBroker(options, async (broker) => {
    const sasl: KafkaSasl = { mechanism: 'SCRAM-SHA-512', username: 'drover', password: 'sesame' }
    const open = (): Promise<RecordLog> =>
      openKafkaRecordLog({ ...OPEN, brokers: [users], topic: TOPIC, mayCreate: true, sasl })
    await assert.rejects(open(), fails('feed/rejected', /rejected the credentials/))
    const user = ['--alter', '--entity-type', 'users', '--entity-name', 'drover']
    broker.command(CONFIGS, ...user, '--add-config', 'SCRAM-SHA-512=[password=sesame]')
    const log = await waitFor('the credentials to be accepted', RECOVERY_MS, open)
    assert.deepEqual(await log.append([utf8('a')]), [0])
    await log.close()
  })
})

test(
  "the feed tolerates a master's clock jumping two hours ahead and back",
  { ...needs('kafka'), ...FULL_SIZE_ONLY },
  () =>
    withBroker({}, async (broker) => {
      const log = await opener(broker)()
      const realNow = Date.now
      const written: string[] = []
      try {
        for (const jumpMs of [0, 2 * HOUR_MS, -2 * HOUR_MS, 0]) {
          Date.now = () => realNow() + jumpMs
          written.push(`at ${jumpMs}`)
          assert.deepEqual(await log.append([utf8(`at ${jumpMs}`)]), [written.length - 1])
        }
      } finally {
        Date.now = realNow
      }
      assert.deepEqual(await textsOf(log), written)
      await log.close()
    }),
)

const disk = smallDisksMissing()
test('a broker with a full disk loses no acknowledged record, and resumes when space is freed', {
  ...(disk === undefined ? needs('kafka') : { skip: disk }),
  ...FULL_SIZE_ONLY,
  timeout: scaled(400_000),
}, async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-kafka-disk-'))
  const small = mountSmallDisk(join(dir, 'small'), SMALL_DISK_MB)
  const settings = {
    'log.dirs': join(dir, 'small'),
    'metadata.log.dir': join(dir, 'metadata'),
    'log.index.size.max.bytes': '65536', // index files are allocated at full size
  }
  try {
    await withBroker({ settings }, async (broker) => {
      const open = opener(broker)
      let log = await open()
      const acknowledged: string[] = []
      const unknown: string[] = []
      const write = async (): Promise<void> => {
        const text = `${acknowledged.length + unknown.length} `.padEnd(200_000, '.')
        try {
          await log.append([utf8(text)])
          acknowledged.push(text)
        } catch (error) {
          unknown.push(text)
          throw error
        }
      }
      for (let i = 0; i < 10; i++) await write()
      small.fill()
      // A broker exits if the disk of its only log directory fails.
      await assert.rejects(
        async () => {
          for (let i = 0; i < 100; i++) await write()
        },
        fails('feed/append-unknown', /may or may not have been written/),
      )
      await waitFor('the broker to exit', RECOVERY_MS, () => !broker.isRunning || undefined)
      await assert.rejects(open(), fails('feed/lost', /cannot be reached/))
      small.empty()
      await broker.stop('SIGKILL')
      await broker.start()
      await log.close()
      log = await waitFor('the feed', RECOVERY_MS, open)
      for (let i = 0; i < 10; i++) await write()
      const texts = await textsOf(log)
      assert.deepEqual(
        texts.filter((text) => !unknown.includes(text)),
        acknowledged,
      )
      await log.close()
    })
  } finally {
    small.unmount()
    rmSync(dir, { recursive: true })
  }
})
