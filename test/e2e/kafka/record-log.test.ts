/**
 * A feed on a real Kafka broker: the contract that every feed must meet, and faults that are specific to
 * Kafka.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { after, before, suite, test, type TestContext } from 'node:test'
import { createServer } from 'node:tls'
import { queryObjects } from 'node:v8'
import '#test/support/wasm.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { checkKafka } from '#cluster/feed/kafka/check.ts'
import { openKafkaClient } from '#cluster/feed/kafka/client.ts'
import { openKafkaRecordLog } from '#cluster/feed/kafka/record-log.ts'
import { kafkaLimits } from '#cluster/feed/kafka/limits.ts'
import { digestOf, hasLost } from '#cluster/feed/codec/truncation.ts'
import { openTopic } from '#cluster/feed/kafka/topic.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createResolver } from '#base/io/node/net/resolver.ts'
import { PeerTable } from '#cluster/net/peers.ts'
import type { LogRecord, TrimmableLog } from '#base/io/record-log/record-log.ts'
import { recordLogContract } from '#base/io/record-log/record-log.contract.ts'
import { type KafkaBroker, makeBrokers } from '#test/support/kafka-broker.ts'
import { freePort } from '#test/support/free-port.ts'
import { firstTimes, type KafkaProxy, startKafkaProxy } from '#test/support/kafka-proxy.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startSilentProxy } from '#test/support/silent-proxy.ts'
import { waitFor } from '#test/support/wait.ts'
import { textsOf } from './read-records.ts'

const OPEN = { tlsAuthorities: undefined, sasl: undefined }
const RECOVERY_MS = 60_000
const FOREVER = { maxBytes: 1e9 }

suite('a feed on Kafka', needs('kafka'), () => {
  let broker: KafkaBroker
  let proxy: KafkaProxy
  let end: () => Promise<void>
  let topics = 0

  before(async () => {
    const port = await freePort()
    proxy = await startKafkaProxy(await freePort(), port)
    const made = await makeBrokers(1, { proxied: { port, advertised: proxy.address } })
    broker = made.brokers[0] as KafkaBroker
    end = made.end
    await broker.start()
  })
  after(() => end().finally(() => proxy[Symbol.dispose]()))

  const newTopic = (): string => `drover.test.1.${++topics}`
  const open = (topic: string, mayCreate = true): Promise<TrimmableLog> =>
    openKafkaRecordLog({ ...OPEN, brokers: [broker.address], topic, mayCreate })
  const client = () => openKafkaClient([broker.address], OPEN)
  /** Reopens the feed until it works, as masters and replicas do. */
  const reopened = (topic: string): Promise<TrimmableLog> =>
    waitFor('the feed to be back', RECOVERY_MS, () => open(topic, false))

  recordLogContract('kafka', async () => {
    const topic = newTopic()
    const log = await open(topic)
    return { log, again: () => open(topic, false), end: () => log.close() }
  })

  const openProxied = (topic: string): Promise<TrimmableLog> =>
    openKafkaRecordLog({ ...OPEN, brokers: [proxy.address], topic, mayCreate: true })

  recordLogContract('kafka that empties every other fetch', async () => {
    const topic = newTopic()
    const log = await openProxied(topic)
    let fetches = 0
    proxy.empty({ api: 'Fetch', when: () => fetches++ % 2 === 0 })
    return {
      log,
      again: () => openProxied(topic),
      end: () => log.close().finally(() => proxy.empty(undefined)),
    }
  })

  /** Opens a feed of one record through the proxy. */
  const withOneRecord = async (t: TestContext) => {
    const log = await openProxied(newTopic())
    t.after(() => log.close().finally(() => proxy.empty(undefined)))
    await log.append([utf8('a')])
    return { log, ref: { position: 0, digest: digestOf(utf8('a')) } }
  }

  test('empty fetches prove no loss, on an open connection or a new one', async (t) => {
    const { log, ref } = await withOneRecord(t)
    proxy.empty({ api: 'Fetch', when: firstTimes(5) })
    assert.equal(await hasLost(log, ref), false)

    // The connection for a tail is new, so it first compares the newest record that was read.
    proxy.empty({ api: 'Fetch', when: firstTimes(5) })
    for await (const records of log.tail(0, t.signal)) {
      assert.equal(records.length, 1)
      break
    }
  })

  test('a broker that keeps withholding a record or an offset is reported as lost, and the record is not', async (t) => {
    const { log, ref } = await withOneRecord(t)
    for (const api of ['Fetch', 'ListOffsets'] as const) {
      proxy.empty({ api, when: () => true })
      await assert.rejects(hasLost(log, ref), { code: 'feed/lost', message: /do not return it|no offset/ })
    }
  })

  test('a read outlasts a throttle that is longer than the silence limit, and the quota is named', async (t) => {
    const { log } = await withOneRecord(t)
    const quotas = new Set<string | undefined>()
    log.watchQuota?.((quota) => quotas.add(quota))
    const throttleMs = 2 * kafkaLimits.kafkaSilenceTimeoutMs.value
    proxy.empty({ api: 'Fetch', when: firstTimes(1), throttleMs })

    const startMs = performance.now()
    assert.equal((await log.read(0, FOREVER)).length, 1)
    assert.ok(performance.now() - startMs >= throttleMs - 10)
    assert.equal([...quotas].at(-1), 'consumer_byte_rate')
  })

  test('a throttled reader requests less, so that its response fits into the quota', async (t) => {
    const { log } = await withOneRecord(t)
    for (let i = 0; i < 10; i++) await log.append([new Uint8Array(100_000)])
    assert.equal((await log.read(0, FOREVER)).length, 11)

    proxy.empty({ api: 'Fetch', when: firstTimes(3), throttleMs: 1 })
    assert.equal((await log.read(0, FOREVER)).length, 2)
  })

  test('tail does not retain the records that it has yielded', async () => {
    const log = await open(newTopic())
    const tail = log.tail(0, new AbortController().signal)[Symbol.asyncIterator]()
    const arraysAfter = async (records: number): Promise<number> => {
      for (let i = 0; i < records; i++) await Promise.all([log.append([utf8('x')]), tail.next()])
      return queryObjects(Uint8Array, { format: 'count' })
    }
    const before = await arraysAfter(10)
    const grown = (await arraysAfter(100)) - before
    await tail.return?.()
    await log.close()
    assert.ok(grown < 50, `${grown} more arrays after 100 records`)
  })

  test('a reader waits for the topic, which a master creates with the right settings', async () => {
    const topic = newTopic()
    await assert.rejects(open(topic, false), (error) => faultCode(error) === 'feed/topic-missing')
    const log = await open(topic)
    const kafka = client()
    const settings = await kafka.settings(topic)
    assert.deepEqual(
      ['cleanup.policy', 'retention.ms', 'retention.bytes', 'max.message.bytes'].map((name) =>
        settings.get(name),
      ),
      ['delete', '-1', '-1', '8388608'],
    )
    await kafka.close()
    await log.close()
  })

  test('a topic with unsuitable settings is rejected, and the error includes the command that fixes them', async () => {
    const topic = newTopic()
    const kafka = client()
    await kafka.create(topic, 1, { 'cleanup.policy': 'compact', 'retention.ms': '1000' })
    await kafka.close()
    await assert.rejects(open(topic), (error) => {
      assert.equal(faultCode(error), 'feed/topic-settings')
      const { message } = error as Error
      assert.match(message, /cleanup\.policy is compact, not delete; retention\.ms is 1000, not -1/)
      assert.match(
        message,
        new RegExp(`--entity-name ${topic} --add-config cleanup.policy=delete,retention.ms=-1`),
      )
      return true
    })
  })

  test('a new topic syncs every record, and one that does not is accepted with a warning', async () => {
    const created = newTopic()
    const older = newTopic()
    const kafka = client()
    await kafka.create(older, 1, {
      'retention.ms': '-1',
      'max.message.bytes': '8388608',
      'message.timestamp.type': 'LogAppendTime',
    })
    const warnings: string[] = []
    const options = {
      ...OPEN,
      brokers: [broker.address],
      mayCreate: true,
      warn: (text: string) => void warnings.push(text),
    }
    for (const topic of [created, older]) await (await openKafkaRecordLog({ ...options, topic })).close()
    assert.equal((await kafka.settings(created)).get('flush.messages'), '1')
    await kafka.close()
    assert.equal(warnings.length, 1)
    assert.match(warnings.join(), new RegExp(`power cut.* ${older} --add-config flush.messages=1$`))
  })

  test('a topic with retention is rejected without --accept-history-loss', async () => {
    const topic = newTopic()
    const kafka = client()
    const others = { 'max.message.bytes': '8388608', 'message.timestamp.type': 'LogAppendTime' }
    await kafka.create(topic, 1, { 'retention.ms': '3600000', ...others })
    await kafka.close()
    await assert.rejects(open(topic), (error) => {
      assert.equal(faultCode(error), 'feed/topic-settings')
      assert.match((error as Error).message, /retention\.ms is 3600000, not -1.*--accept-history-loss/)
      return true
    })
    const log = await openKafkaRecordLog({
      ...OPEN,
      brokers: [broker.address],
      topic,
      mayCreate: false,
      allowRetention: true,
    })
    assert.deepEqual(await log.append([utf8('a')]), [0])
    await log.close()
  })

  test('an append of several batches keeps its order; a recreated topic differs from the old one', async () => {
    const topic = newTopic()
    const log = await open(topic)
    const big = Array.from({ length: 12 }, (_, i) => new Uint8Array(900_000).fill(i))
    assert.deepEqual(
      await log.append(big),
      big.map((_, i) => i),
    )
    const seen: LogRecord[] = []
    while (seen.length < big.length) seen.push(...(await log.read(seen.length, FOREVER)))
    assert.deepEqual(
      seen.map(({ position, bytes }) => [position, bytes.length, bytes[0]]),
      big.map((_, i) => [i, 900_000, i]),
    )
    await log.close()

    const identity = await log.identity()
    const kafka = client()
    await kafka.remove(topic)
    await kafka.close()
    const again = await waitFor('the new topic', RECOVERY_MS, async () => {
      const made = await open(topic)
      if ((await made.identity()) !== identity) return made
      await made.close()
      return undefined
    })
    assert.deepEqual(await again.bounds(), { first: 0, next: 0 })
    await again.close()
  })

  test('deleted positions are distinguished from future ones, and foreign records are detected', async () => {
    const topic = newTopic()
    const log = await open(topic)
    await log.append([utf8('a'), utf8('b'), utf8('c')])
    await log.trim(2)
    assert.deepEqual(await log.bounds(), { first: 2, next: 3 })
    await assert.rejects(log.read(0, FOREVER), (error) => faultCode(error) === 'feed/too-old')
    await assert.rejects(
      allOf(log.tail(0, new AbortController().signal)),
      (error) => faultCode(error) === 'feed/too-old',
    )
    assert.deepEqual(await log.read(4, FOREVER), [])

    const kafka = await openTopic(client(), { topic, mayCreate: false })
    await kafka.append([{ value: utf8('foreign'), headers: new Map() }])
    await assert.rejects(log.read(3, FOREVER), (error) => faultCode(error) === 'feed/damaged')
    await kafka.close()
    await log.close()
  })

  test('no acknowledged record is lost, duplicated or reordered when the broker is killed or paused, and readers resume', async () => {
    const topic = newTopic()
    let log = await open(topic)
    const acknowledged: string[] = []
    const unknown = new Set<string>()
    const state = { running: true }
    const writer = (async () => {
      for (let i = 0; state.running; i++) {
        const text = `record ${i}`
        try {
          await log.append([utf8(text)])
          acknowledged.push(text)
        } catch (error) {
          assert.match(faultCode(error) ?? String(error), /^feed\/(append-unknown|lost)$/)
          unknown.add(text)
          await log.close()
          log = await reopened(topic)
        }
      }
    })()
    const grown = (count: number): Promise<true> => {
      const wanted = acknowledged.length + count
      return waitFor(`${count} more records`, RECOVERY_MS, () =>
        acknowledged.length >= wanted ? true : undefined,
      )
    }
    await grown(20)
    await broker.stop('SIGKILL')
    await broker.start()
    await grown(20)
    broker.pause()
    await new Promise((resolve) => setTimeout(resolve, 2_000))
    broker.resume()
    await grown(20)
    state.running = false
    await writer

    assert.deepEqual(
      (await textsOf(log)).filter((text) => !unknown.has(text)),
      acknowledged,
    )
    await log.close()
  })

  test('a silent first address does not stop a reader, is reported, and is dialled again', async () => {
    const topic = newTopic()
    await (await open(topic)).close()
    using proxy = await startSilentProxy(Number(broker.address.split(':')[1]))
    proxy.silence()
    const peers = new PeerTable(createClock())
    const options = { ...OPEN, brokers: [proxy.address, broker.address], topic }
    const stateOf = (address: string) => peers.list().find((peer) => peer.address === address)?.state
    const log = await openKafkaRecordLog({ ...options, mayCreate: false, peers })
    assert.deepEqual(await log.append([utf8('a')]), [0])
    assert.deepEqual(await log.bounds(), { first: 0, next: 1 })
    const { brokers, problem } = await checkKafka(options)
    assert.deepEqual([problem, ...brokers.map((one) => 'error' in one)], [undefined, true, false])
    await waitFor(
      'the silent address',
      RECOVERY_MS,
      () => stateOf(proxy.address) === 'unreachable' || undefined,
    )
    proxy.resume()
    await waitFor('its return', RECOVERY_MS, () => stateOf(proxy.address) === 'connected' || undefined)
    await log.close()
    assert.deepEqual(peers.list(), [])
  })

  test('a feed reopens while DNS hangs, at whichever address of the name accepts connections', async () => {
    for (const addresses of [['127.0.0.1'], ['127.0.0.2', '127.0.0.1']]) {
      let lookups = 0
      const resolver = createResolver(async () =>
        ++lookups > 1 ? new Promise(() => {}) : addresses.map((address) => ({ address, family: 4 })),
      )
      const brokers = [broker.address.replace(/.*:/, 'broker.invalid:')]
      const options = { ...OPEN, brokers, topic: newTopic(), mayCreate: true, resolver }
      for (const position of [0, 1, 2]) {
        const log = await openKafkaRecordLog(options)
        assert.deepEqual(await log.append([utf8('a')]), [position])
        await log.close()
      }
      assert.equal(lookups, 2)
    }
  })

  test("the TLS handshake names the broker's host", async (t) => {
    let name: string | undefined
    const server = createServer({
      SNICallback(given, done) {
        name = given
        done(new Error('no certificate'))
      },
    })
    t.after(() => server.close())
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const brokers = [`localhost:${(server.address() as AddressInfo).port}`]
    await assert.rejects(
      openKafkaRecordLog({ ...OPEN, tlsAuthorities: '', brokers, topic: 'a', mayCreate: false }),
    )
    assert.equal(name, 'localhost')
  })

  test('opening a feed without a broker fails immediately with a clear error', async () => {
    const unreachable = openKafkaRecordLog({
      ...OPEN,
      brokers: ['127.0.0.1:9'],
      topic: 'drover.test.1.1',
      mayCreate: true,
    })
    await assert.rejects(unreachable, (error) => {
      assert.equal(faultCode(error), 'feed/lost')
      assert.match((error as Error).message, /127\.0\.0\.1:9.*ECONNREFUSED/)
      return true
    })
  })
})

async function allOf(batches: AsyncIterable<readonly LogRecord[]>): Promise<LogRecord[]> {
  const out: LogRecord[] = []
  for await (const batch of batches) out.push(...batch)
  return out
}
