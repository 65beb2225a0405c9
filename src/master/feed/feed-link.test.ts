import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { toHex, utf8 } from '#base/lib/bytes.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { Generation } from '#cluster/feed/records/records.ts'
import { joinFeed } from '#master/publish/join.ts'
import { FeedLink } from './feed-link.ts'
import { ReadBack } from './read-back.ts'
import { createMasterConditions, createMasterMetrics } from '#master/metrics.ts'

const { signal } = new AbortController()

const metrics = createMasterMetrics(createMeterRegistry())
const conditions = createMasterConditions({ log: silent, metrics })

function link(log: ReturnType<typeof createMemoryRecordLog>, taken: number[] = []) {
  return FeedLink.open(
    ({ position }) => void taken.push(position),
    {
      openLog: async () => log,
      clock: createVirtualClock(),
      random: createPrng(1),
      log: silent,
      metrics,
      conditions,
    },
    signal,
  )
}

test('FeedLink.open rejects a feed whose first record is gone, instead of founding a new cluster on it', async () => {
  const log = createMemoryRecordLog()
  await log.append([utf8('generation'), utf8('frame')])
  await log.trim(1)
  await assert.rejects(link(log), { code: 'feed/too-old' })
})

test('FeedLink does not skip records that were dropped while it was disconnected', async () => {
  const log = createMemoryRecordLog()
  await log.append([utf8('a')])
  const taken: number[] = []
  const opened = await link(log, taken)
  await log.append([utf8('b'), utf8('c')])
  await log.trim(2)
  await assert.rejects(opened.readToEnd(), { code: 'feed/too-old' })
  assert.deepEqual(taken, [0])
})

test('FeedLink.readToEnd fails instead of polling a feed that has shrunk since it reported its end', async () => {
  const log = createMemoryRecordLog()
  let next = 0
  let reads = 0
  const opened = await link({
    ...log,
    bounds: async () => ({ first: 0, next }),
    read: (...args) => (++reads > 1 ? assert.fail('it reads again') : log.read(...args)),
  })
  next = 1
  await assert.rejects(opened.readToEnd(), { code: 'feed/lost' })
})

test('FeedLink rejects appends while reconnecting, until it has read the newer records', async () => {
  const feed = createMemoryRecordLog()
  await feed.append([utf8('a')])
  const reading = Promise.withResolvers<void>()
  let openings = 0
  const clock = createVirtualClock()
  const taken: number[] = []
  const opened = await FeedLink.open(
    ({ position }) => void taken.push(position),
    {
      openLog: async () => {
        const isFirst = ++openings === 1
        return {
          ...feed,
          bounds: () => (isFirst ? feed.bounds() : reading.promise.then(() => feed.bounds())),
        }
      },
      clock,
      random: createPrng(1),
      log: silent,
      metrics,
      conditions,
    },
    signal,
  )
  await feed.append([utf8('b')])
  const recovered = opened.recover(signal)
  await clock.advance(1_000)
  assert.equal(openings, 2)
  await assert.rejects(opened.append([utf8('b, too')]), { code: 'feed/lost' })
  reading.resolve()
  await recovered
  assert.deepEqual(taken, [0, 1])
  assert.equal(await opened.append([utf8('c')]), 2)
})

for (const [how, since] of [
  ['is shorter', []],
  ['has other records', ['x', 'y']],
] as const)
  test(`FeedLink fails without appending if the feed has lost its tail and ${how}`, async () => {
    const whole = createMemoryRecordLog()
    const restored = createMemoryRecordLog()
    await whole.append([utf8('a'), utf8('b')])
    await restored.append(['a', ...since].map(utf8))
    const logs = [whole]
    const clock = createVirtualClock()
    const taken: number[] = []
    const opened = await FeedLink.open(
      ({ position }) => void taken.push(position),
      {
        openLog: async () => logs.pop() ?? restored,
        clock,
        random: createPrng(1),
        log: silent,
        metrics,
        conditions,
      },
      signal,
    )
    const ended = opened.recover(signal).catch(faultCode)
    await clock.advance(10_000)
    assert.equal(await ended, 'feed/truncated')
    await assert.rejects(opened.append([utf8('c')]), { code: 'feed/lost' })
    await assert.rejects(opened.readToEnd(), { code: 'feed/lost' })
    assert.deepEqual(taken, [0, 1])
  })

const HASH = toHex(new Uint8Array(32)) as BlockHash
const GENERATION: Generation = {
  kind: 'generation',
  chainId: 1n,
  genesisHash: HASH,
  generation: 1,
  base: { number: 0, hash: HASH },
  baseHeader: utf8('header'),
  baseStateRoot: HASH,
  settings: {},
}

/** Joins `log` as the master `id`. */
async function join(id: string, log: RecordLog, waitForClient = async (): Promise<unknown> => undefined) {
  const clock = createVirtualClock()
  const random = createPrng(1)
  const readBack = new ReadBack(id, random, { onAlarm() {}, onLease() {} })
  const deps = { openLog: async () => log, clock, random, log: silent, metrics, conditions }
  const opened = await FeedLink.open((record) => readBack.apply(record), deps, signal)
  readBack.claimEpoch()
  const chain = { newFeed: () => waitForClient().then(() => GENERATION), async accept() {} }
  const joined = joinFeed({ cluster: undefined }, { link: opened, readBack, chain }, signal)
  await Promise.all([joined, clock.advance(0).then(() => clock.advance(1_000))])
}

test('a master writes one generation record, whichever request loses the feed while it joins', async () => {
  // Opening the link is request 1. Joining takes four more, and each may fail before or after its effect.
  for (const lostAt of [2, 3, 4, 5])
    for (const takesEffect of [false, true]) {
      const feed = createMemoryRecordLog()
      let requests = 0
      const request = async <T>(run: () => Promise<T>): Promise<T> => {
        if (++requests !== lostAt) return run()
        if (takesEffect) await run()
        throw new Fault('feed/lost', 'the host exited')
      }
      await join('a', {
        ...feed,
        bounds: () => request(() => feed.bounds()),
        append: (records) => request(() => feed.append(records)),
        read: (from, options) => request(() => feed.read(from, options)),
      })
      assert.ok(requests > lostAt)
      assert.equal((await feed.bounds()).next, 1)
    }
})

test('a master adopts a generation record that was written while it waited for its node', async () => {
  const feed = createMemoryRecordLog()
  await join('a', feed, () => join('b', feed))
  assert.equal((await feed.bounds()).next, 1)
})

test('FeedLink raises feed/damaged until it can read a damaged record', async () => {
  const feed = createMemoryRecordLog()
  const clock = createVirtualClock()
  await feed.append([utf8('a')])
  let log: RecordLog = { ...feed, read: () => Promise.reject(new Fault('feed/damaged', 'a bad checksum')) }
  const deps = { openLog: async () => log, clock, random: createPrng(1), log: silent, metrics, conditions }
  const opening = FeedLink.open(() => {}, deps, signal)
  await clock.advance(1)
  assert.ok(conditions.has('feed/damaged'))
  log = feed
  await Promise.all([opening, clock.advance(10_000)])
  assert.ok(!conditions.has('feed/damaged'))
})

test('FeedLink retries while the feed host rejects its handshake', async () => {
  const feed = createMemoryRecordLog()
  const clock = createVirtualClock()
  let openLog = (): Promise<RecordLog> => Promise.reject(new Fault('feed/rejected', 'a wrong secret'))
  const deps = { openLog: () => openLog(), clock, random: createPrng(1), log: silent, metrics, conditions }
  const opening = FeedLink.open(() => {}, deps, signal)
  await clock.advance(60_000)
  assert.ok(conditions.has('feed/unreachable'))
  openLog = async () => feed
  await Promise.all([opening, clock.advance(2_000)])
  assert.ok(!conditions.has('feed/unreachable'))
})
