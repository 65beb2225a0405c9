import assert from 'node:assert/strict'
import test from 'node:test'
import { utf8 } from '#lib/bytes.ts'
import { faultCode } from '#lib/fault.ts'
import { createPrng } from '#lib/prng.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createMemoryRecordLog } from '#io/testing/memory-record-log.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { FeedLink } from './feed-link.ts'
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

test('FeedLink does not append to a truncated feed, and fails if other records reuse the lost positions', async () => {
  const [whole, restored] = [createMemoryRecordLog(), createMemoryRecordLog()]
  await whole.append([utf8('a'), utf8('b')])
  await restored.append([utf8('a')])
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
  await assert.rejects(opened.append([utf8('c')]), { code: 'feed/lost' })
  await restored.append([utf8('another b'), utf8('another c')])
  await assert.rejects(opened.readToEnd(), { code: 'feed/lost' })
  await clock.advance(10_000)
  assert.equal(await ended, 'feed/replaced')
  assert.deepEqual(taken, [0, 1])
})
