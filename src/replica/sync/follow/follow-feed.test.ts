import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { Fault, toFaultCode } from '#base/lib/fault.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openStore } from '#store/open-store.ts'
import { putStatus, readStatus } from '#store/meta.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import {
  type ApplierNotification,
  SHARED_STATUS_BYTES,
  createSharedStatus,
  replicaNotReadyReason,
  type ApplierMethods,
} from '#store/progress/shared-status.ts'
import { runApplier } from '#replica/replica.ts'
import { feedWithGap } from '#replica/sync/testing/gap.ts'
import { heartbeatAt, Feed, headAt, partsOf, stored } from '#replica/sync/testing/feed.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

/** A feed connection that can go down. Every call then fails, including on handles opened earlier. */
class FlakyConnection {
  readonly #feed: Feed
  #lost = Promise.withResolvers<never>()
  isDown = false
  opened = 0

  constructor(feed: Feed) {
    this.#feed = feed
    this.#lost.promise.catch(() => {})
  }
  cut(code = 'feed/lost'): void {
    this.isDown = true
    this.#lost.reject(new Fault(toFaultCode(code), 'cut'))
  }
  repair(): void {
    this.isDown = false
    this.#lost = Promise.withResolvers<never>()
    this.#lost.promise.catch(() => {})
  }
  open = async (): Promise<RecordLog> => {
    if (this.isDown) throw new Fault('net/unreachable', 'nobody listens')
    this.opened++
    const { log } = this.#feed
    const lost = this.#lost.promise
    return {
      ...log,
      bounds: () => Promise.race([lost, log.bounds()]),
      async *tail(from, signal) {
        const inner = log.tail(from, signal)[Symbol.asyncIterator]()
        for (;;) {
          const { done, value } = await Promise.race([lost, inner.next()])
          if (done === true) return
          yield value
        }
      },
    }
  }
}

/** Starts a replica without RPC threads, and records the notifications that it would send them. */
function follow(feed: Feed, kv: KeyValue = memoryKeyValue(), { isArchive = false } = {}) {
  const line = new FlakyConnection(feed)
  const store = openStore(kv, { compress: stored })
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const clock = createVirtualClock()
  const stop = new AbortController()
  const meter = createMeterRegistry()
  const lines: string[] = []
  const write: Logger['info'] = (message, fields) => void lines.push(`${message} [${fields?.['code'] ?? ''}]`)
  const notifications: ApplierNotification[] = []
  /** The replica's status at each notification of a change. */
  const statuses: { readonly head: number; readonly ready: boolean }[] = []
  let applier: ApplierMethods | undefined
  const look = () => {
    const storeView = store.view()
    const { heads, historyFrom, indexed } = storeView
    storeView.release()
    return { head: heads.head, historyFrom, indexed }
  }
  const running = runApplier(
    {
      ...REPLICA_DEFAULTS,
      horizon: isArchive ? { kind: 'all' } : { kind: 'blocks', blocks: 128 },
      verify: 'digest',
      staleAfterMs: 600_000,
    },
    {
      store,
      sharedStatus,
      clock,
      compress: stored,
      log: { ...silent, error: write, warn: write, info: write },
      metrics: createApplierMetrics(meter),
      genesis: feed.chain.genesis,
      openLog: line.open,
      markDamaged: () => void lines.push('marked'),
      rpcThreads: {
        post(message) {
          notifications.push(message)
          statuses.push({ head: look().head.number, ready: sharedStatus.isReady() })
        },
        serve: (methods) => (applier = methods),
      },
    },
    stop.signal,
  )
  running.catch(() => {}) // handled where it is awaited
  return {
    line,
    store,
    sharedStatus,
    clock,
    notifications,
    statuses,
    running,
    look,
    lines,
    /** Reads a metric by its name without the role's prefix. */
    value: (metric: string): number =>
      Number(
        meter
          .render()
          .split('\n')
          .find((sample) => sample.startsWith(`drover_replica_${metric} `))
          ?.split(' ')
          .at(-1),
      ),
    ready: () => replicaNotReadyReason(sharedStatus, { draining: false, opened: true }) ?? 'ready',
    feedEnd: () => applier?.feedEnd(),
    async close(): Promise<void> {
      stop.abort()
      await clock.advance(0)
      await running
    },
  }
}
const last = (frames: readonly Frame[]): Frame => frames.at(-1) as Frame
const refAt = (frame: Frame) => refOf(frame.block.header)
async function publish(feed: Feed, frames: readonly Frame[], finalized?: Frame): Promise<void> {
  await feed.publish('m1', ...frames.flatMap((frame) => partsOf(frame)), headAt(last(frames), finalized))
}

test('a replica waits on an empty feed, creates its store, and becomes ready at the feed’s end', async () => {
  const feed = new Feed()
  const { clock, store, notifications, sharedStatus, look, close } = follow(feed)
  await clock.advance(10)
  assert.equal(store.identity(), undefined)
  await feed.begin()
  await clock.advance(10)
  assert.equal(store.identity()?.cluster, 'test')
  assert.deepEqual(notifications[0], { kind: 'opened' })
  assert.ok(sharedStatus.isReady())
  const frames = feed.branch(undefined, '', 3)
  await publish(feed, frames)
  await clock.advance(10)
  assert.deepEqual(look().head, refAt(last(frames)))
  assert.equal(sharedStatus.applied(), (await feed.log.bounds()).next)
  assert.equal(sharedStatus.announcedNumber(), 3)
  await close()
})

test('a replica that is far behind commits many blocks at once and is not ready before the feed’s end', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = feed.branch(undefined, '', 200)
  for (const frame of frames) await publish(feed, [frame])
  const { clock, look, close, statuses } = follow(feed)
  await clock.advance(10)
  assert.deepEqual(look().head, refAt(last(frames)))
  assert.deepEqual(
    statuses
      .filter(({ head }) => head > 0)
      .map(({ head, ready }) => `${head} ${ready ? 'ready' : 'not ready'}`),
    ['64 not ready', '128 not ready', '192 not ready', '200 not ready', '200 ready'],
  )
  await close()
})

test('a replica reconnects to a lost feed and resumes at its position', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = feed.branch(undefined, '', 4)
  await publish(feed, frames.slice(0, 2))
  const { line, clock, look, feedEnd, close } = follow(feed)
  await clock.advance(10)
  line.cut()
  await clock.advance(10_000)
  assert.equal(await feedEnd(), undefined)
  await publish(feed, frames.slice(2))
  line.repair()
  await clock.advance(10_000)
  assert.deepEqual(look().head, refAt(last(frames)))
  assert.equal(line.opened, 2)
  assert.equal(await feedEnd(), (await feed.log.bounds()).next)
  await close()
})

test('a replica that has received no new block detects a stalled chain from its stored headers', async () => {
  const feed = new Feed()
  await feed.begin()
  // Empty blocks, 12 s apart. On this dev chain, one transaction in each would mean that it mines on demand.
  const chain = [feed.chain.next({ parent: feed.chain.genesis })]
  while (chain.length < 4) chain.push(feed.chain.next({ parent: last(chain) }))
  await publish(feed, chain)
  const { clock, value, close } = follow(feed)
  const heartbeat = async (seconds: number): Promise<void> => {
    for (let i = 0; i < seconds; i++) {
      await feed.publish('m1', heartbeatAt(refAt(last(chain))))
      await clock.advance(1_000)
    }
  }
  await heartbeat(58)
  assert.equal(value('condition{code="chain/stalled"}'), 0)
  await heartbeat(5)
  assert.equal(value('condition{code="chain/stalled"}'), 1)
  await close()
})

test('a held-back head is applied when the hold expires, even if no further record arrives', async () => {
  const feed = new Feed()
  await feed.begin()
  await publish(feed, feed.branch(undefined, '', 4))
  const { clock, look, sharedStatus, close } = follow(feed)
  await clock.advance(10)
  const short = feed.branch(undefined, 'short', 2)
  await publish(feed, short)
  await clock.advance(10)
  assert.equal(look().head.number, 4)
  await clock.advance(60_000)
  assert.deepEqual(look().head, refAt(last(short)))
  assert.equal(sharedStatus.applied(), (await feed.log.bounds()).next)
  await close()
})

test('a held-back head is not reported as applied after a reconnect', async () => {
  const feed = new Feed()
  await feed.begin()
  await publish(feed, feed.branch(undefined, '', 4))
  const { clock, line, look, sharedStatus, close } = follow(feed)
  await clock.advance(10)
  const before = sharedStatus.applied()
  await publish(feed, feed.branch(undefined, 'short', 2))
  await clock.advance(10)
  line.cut()
  line.repair()
  await clock.advance(500)
  assert.equal(line.opened, 2)
  assert.equal(look().head.number, 4)
  assert.equal(sharedStatus.applied(), before)
  await close()
})

test('history outside the state history window is pruned while no record is waiting', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = feed.branch(undefined, '', 300)
  await publish(feed, frames, frames[298])
  const { clock, look, close } = follow(feed)
  await clock.advance(1_000)
  assert.equal(look().historyFrom, 300 - 128)
  await close()
})

test('indexing is delayed after a block regardless of heartbeats, but not postponed by a stream of blocks', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = feed.branch(undefined, '', 5)
  const { clock, look, close } = follow(feed)
  await clock.advance(500)
  await publish(feed, frames.slice(0, 1))
  for (let i = 0; i < 4; i++) {
    await clock.advance(20)
    assert.deepEqual(look(), { head: refAt(frames[0] as Frame), historyFrom: 0, indexed: 0 })
    await feed.publish('m1', heartbeatAt(refAt(frames[0] as Frame)))
  }
  await clock.advance(30)
  assert.equal(look().indexed, 1)
  for (const [i, frame] of frames.slice(1).entries()) {
    await publish(feed, [frame])
    await clock.advance(20)
    assert.deepEqual(look().head, refAt(frame))
    assert.equal(look().indexed, i === 3 ? 5 : 1)
  }
  await close()
})

test('a replica pauses without exiting while the disk is full, and resumes when space is freed', async () => {
  const feed = new Feed()
  await feed.begin()
  const kv = memoryKeyValue()
  let isFull = false
  const disk: KeyValue = {
    ...kv,
    write(change) {
      if (isFull) throw new Fault('store/disk-low', 'full')
      return kv.write(change)
    },
  }
  const { clock, look, close, lines, value, ready } = follow(feed, disk)
  await clock.advance(10)
  assert.equal(ready(), 'ready')
  const known = lines.length
  isFull = true
  const frames = feed.branch(undefined, '', 9)
  await publish(feed, frames.slice(0, 2))
  for (const frame of frames.slice(2)) {
    await clock.advance(2_000)
    await publish(feed, [frame])
    await feed.publish('m1', heartbeatAt(refAt(frame)))
  }
  await clock.advance(2_000)
  assert.equal(look().head.number, 0)
  assert.match(ready(), /^the disk is full.*\(store\/disk-low\): free disk space/)
  assert.equal(value('condition{code="store/disk-low"}'), 1)
  assert.equal(value('head_lag_blocks'), 9)
  assert.ok(value('feed_lag_records') >= 9)
  assert.ok(value('feed_idle_seconds') < 5, 'the feed is not reported as silent')
  isFull = false
  await clock.advance(2_000)
  assert.deepEqual(look().head, refAt(last(frames)))
  assert.equal(ready(), 'ready')
  assert.equal(value('condition{code="store/disk-low"}'), 0)
  assert.equal(value('head_lag_blocks'), 0)
  assert.deepEqual(lines.slice(known), [
    'the disk is full: block writes are paused [store/disk-low]',
    'disk space is available again: block writes have resumed [store/disk-low]',
  ])
  await close()
})

test('below the floor, a new store waits, and compaction continues while blocks are paused', async () => {
  const feed = new Feed()
  await feed.begin()
  const kv = memoryKeyValue()
  let isLow = true
  let fromReserve = 0
  const { clock, look, close, ready } = follow(feed, {
    ...kv,
    write(change, space) {
      if (isLow && space !== 'reserve') throw new Fault('store/disk-low', 'low')
      if (isLow) fromReserve++
      return kv.write(change)
    },
  })
  await clock.advance(2_000)
  assert.match(ready(), /store\/disk-low/)
  isLow = false
  await clock.advance(2_000)
  const frames = feed.branch(undefined, '', 3)
  await publish(feed, frames.slice(0, 2))
  await clock.advance(1) // less than compaction waits after a block
  ;[isLow, fromReserve] = [true, 0]
  await publish(feed, frames.slice(2))
  await clock.advance(5_000)
  assert.deepEqual([look().head.number, fromReserve > 0], [2, true])
  await close()
})

test('an unreachable feed is logged once, with the duration of the silence, and once when it recovers', async () => {
  const feed = new Feed()
  await feed.begin()
  const { clock, close, line, lines, value, sharedStatus, ready } = follow(feed)
  await clock.advance(10)
  const known = lines.length
  line.cut()
  await clock.advance(60_000)
  assert.equal(value('condition{code="feed/unreachable"}'), 1)
  assert.ok(sharedStatus.silentSeconds() >= 59)
  assert.equal(ready(), 'ready', 'until --stale-after')
  line.repair()
  await clock.advance(5_500)
  assert.deepEqual(lines.slice(known), [
    'the feed is unreachable or rejects the connection: retrying [feed/unreachable]',
    'the feed is reachable again [feed/unreachable]',
  ])
  await close()
})

test('a damaged record raises feed/damaged once, until the feed is repaired', async () => {
  const feed = new Feed()
  await feed.begin()
  const { clock, close, line, lines } = follow(feed)
  await clock.advance(10)
  line.cut('feed/damaged')
  line.isDown = false
  await clock.advance(8_000)
  line.repair()
  await publish(feed, [feed.chain.next({})])
  await clock.advance(5_500)
  assert.deepEqual(
    lines.filter((one) => /feed\/(damaged|unreachable)/.test(one)),
    ['the next record on the feed is damaged [feed/damaged]', 'the feed is readable again [feed/damaged]'],
  )
  await close()
})

test('runApplier throws a Fault that retrying cannot fix', async () => {
  const feed = new Feed()
  await feed.begin()
  await feed.log.append([Uint8Array.of(1, 2, 3)])
  const { running, clock } = follow(feed)
  await clock.advance(10)
  await assert.rejects(running, { code: 'codec/malformed' })
})

test('a replica continues after a feed gap and follows the later blocks', async () => {
  const { feed, last: newest } = await feedWithGap()
  const { clock, look, ready, notifications, store, close } = follow(feed)
  await clock.advance(10)
  assert.equal(ready(), 'ready')
  assert.deepEqual(look().head, refAt(newest))
  const cuts = notifications.flatMap((one) => (one.kind === 'moved' ? (one.moves ?? []) : []))
  assert.equal(cuts.filter(({ change }) => change === 'cut').length, 1)
  await feed.publish('m1', headAt(newest, newest))
  await clock.advance(10)
  const storeView = store.view()
  assert.deepEqual(storeView.heads.finalized, refAt(newest))
  storeView.release()
  await close()
})

for (const code of ['feed/too-old', 'replica/incomplete-batch'])
  test(`a store that a lost tail leaves with ${code} is rebuilt, unless it is an archive`, async () => {
    const feed = new Feed()
    const kv = memoryKeyValue()
    await feed.begin()
    await publish(feed, feed.branch(undefined, 'a', 5))
    const first = follow(feed, kv)
    await first.clock.advance(10)
    await first.close()
    const rest = new Feed(feed.chain)
    const records = await feed.log.read(0, { maxBytes: Infinity })
    await rest.log.append(records.slice(0, 3).map(({ bytes }) => bytes))
    if (code === 'feed/too-old') await rest.log.trim(2)
    else kv.write((tx) => putStatus(tx, { ...readStatus(tx), catchingUpTo: 20 }))
    for (const isArchive of [true, false]) {
      const { running, lines, close } = follow(rest, kv, { isArchive })
      await assert.rejects(running, { code: isArchive ? code : 'store/damaged' })
      assert.equal(lines.includes('marked'), !isArchive)
      await assert.rejects(close())
    }
  })
