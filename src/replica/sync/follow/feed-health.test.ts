import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { createApplierMetrics, REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import { heartbeatAt } from '#replica/sync/testing/feed.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import type { ChainPace } from './chain-watch.ts'
import { createFeedHealth } from './feed-health.ts'

const NO_BLOCKS = 0

/** Creates a health monitor on a feed that the test controls. */
function replica({
  staleAfterMs = 60_000,
  stampedBlockMs = undefined as number | undefined,
  kind = 'private' as ChainPace['kind'],
  headAgeMs = 0,
} = {}) {
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const clock = createVirtualClock()
  const meter = createMeterRegistry()
  const moves: boolean[] = []
  const stop = new AbortController()
  let head = 0
  const metrics = createApplierMetrics(meter)
  /** `next` is one past the feed's last record; `read` is the next position that the applier reads. */
  const feed = { next: 0, read: 0, last: [] as { position: number; bytes: Uint8Array }[] }
  const conditions = createConditions(REPLICA_CONDITIONS, {
    log: silent,
    gauge: metrics.condition,
    changed(codes) {
      const wasStale = isStale(sharedStatus)
      sharedStatus.setConditions(codes)
      if (isStale(sharedStatus) !== wasStale) moves.push(isStale(sharedStatus))
    },
  })
  const health = createFeedHealth(
    { staleAfterMs },
    {
      sharedStatus,
      clock,
      metrics,
      conditions,
      head: () => head,
      pace: () =>
        ({ kind, blockTimeMs: stampedBlockMs, headTimestampMs: clock.wallMs() - headAgeMs }) as ChainPace,
      position: () => feed.read,
      feed: () => ({ bounds: async () => ({ first: 0, next: feed.next }), read: async () => feed.last }),
    },
  )
  void health.watch(stop.signal)
  const value = (name: string): number =>
    Number(new RegExp(`^drover_replica_${name} (.*)$`, 'm').exec(meter.render())?.[1])
  /** Runs the feed for `ms`, with a heartbeat every half second and a block every `blockMs`. */
  const runFeed = async (ms: number, blockMs: number): Promise<void> => {
    for (let at = 0; at < ms; at += 500) {
      if (at % blockMs === 0) sharedStatus.announce(sharedStatus.announcedNumber() + 1)
      health.onRecords()
      await clock.advance(500)
    }
  }
  return {
    sharedStatus,
    clock,
    conditions,
    feed,
    moves,
    value,
    live: runFeed,
    apply: (number: number) => (head = number),
    end: () => stop.abort(),
  }
}

function isStale(status: { conditions(): readonly ConditionCode[] }): boolean {
  return status.conditions().includes('feed/stale')
}

test("a replica with a silent feed is not ready, and returns after some time at the feed's end", async () => {
  const { sharedStatus, clock, moves, value, live, end } = replica()
  await live(10_000, 2_000)
  await clock.advance(59_000)
  assert.equal(isStale(sharedStatus), false)
  await clock.advance(2_000)
  assert.equal(isStale(sharedStatus), true)
  assert.ok(value('feed_idle_seconds') > 60)

  sharedStatus.setFeedEnd(100) // reconnected, with a large backlog
  await live(10_000, 2_000)
  assert.equal(isStale(sharedStatus), true)
  sharedStatus.setApplied(100)
  await live(2_000, 2_000)
  assert.equal(isStale(sharedStatus), true, 'not at once')
  await live(3_000, 2_000)
  assert.equal(isStale(sharedStatus), false)
  assert.deepEqual(moves, [true, false])
  end()
})

test('a paused process does not report the feed as silent, but is not ready after a long pause', async () => {
  const { sharedStatus, clock, conditions, live, end } = replica()
  const isSilentAfter = async (pausedMs: number, runMs: number): Promise<boolean> => {
    clock.pause(pausedMs)
    await clock.advance(runMs)
    return conditions.has('feed/silent')
  }
  await live(2_000, 2_000)
  assert.equal(await isSilentAfter(30_000, 9_000), false)
  assert.equal(await isSilentAfter(0, 4_000), true)
  assert.equal(await isSilentAfter(5_000, 0), true, 'a pause does not end a silence')
  await live(2_000, 2_000)
  assert.equal(await isSilentAfter(61_000, 0), false)
  assert.equal(isStale(sharedStatus), true)
  end()
})

test('the first slow block after a burst does not count as a stalled chain', async () => {
  const { sharedStatus, conditions, live, end } = replica({ stampedBlockMs: 12_000 })
  sharedStatus.announce(1)
  await live(30_000, 500)
  await live(59_000, NO_BLOCKS)
  assert.equal(conditions.has('chain/stalled'), false)
  await live(3_000, NO_BLOCKS)
  assert.equal(conditions.has('chain/stalled'), true)
  end()
})

test('the chain is not stalled before any block is announced, nor while it regrows from a lower head', async () => {
  const { sharedStatus, conditions, live, end } = replica({ stampedBlockMs: 2_000 })
  await live(30_000, NO_BLOCKS)
  assert.equal(conditions.has('chain/stalled'), false)
  sharedStatus.announce(100)
  await live(2_000, 2_000)
  sharedStatus.announce(50)
  await live(30_000, 2_000)
  assert.equal(conditions.has('chain/stalled'), false)
  end()
})

test('a stalled chain is detected in block times and distinguished from a silent feed', async () => {
  const { sharedStatus, conditions, live, clock, end } = replica()
  sharedStatus.announce(1)
  await live(60_000, 2_000)
  assert.equal(conditions.has('chain/stalled'), false)
  await live(8_000, NO_BLOCKS)
  assert.equal(conditions.has('chain/stalled'), false)
  await live(5_000, NO_BLOCKS)
  assert.equal(conditions.has('chain/stalled'), true)
  assert.equal(isStale(sharedStatus), false)
  await live(4_000, 2_000)
  assert.equal(conditions.has('chain/stalled'), false)
  await clock.advance(30_000)
  assert.equal(conditions.has('chain/stalled'), false, "without heartbeats the chain's status is unknown")
  end()
})

test('the chain is not stalled while its master restarts, however long that takes', async () => {
  for (const downMs of [3_000, 4_500, 8_000, 30_000]) {
    const { sharedStatus, conditions, live, clock, end } = replica({ stampedBlockMs: 1_000 })
    sharedStatus.announce(1)
    await live(10_000, 1_000)

    // The master's first heartbeats still have its old head.
    for (let atMs = 0; atMs < downMs + 2_000; atMs += 500) {
      await (atMs < downMs ? clock.advance(500) : live(500, NO_BLOCKS))
      assert.equal(conditions.has('chain/stalled'), false, `${atMs} ms into an outage of ${downMs} ms`)
    }
    await live(5_000, NO_BLOCKS)
    assert.equal(conditions.has('chain/stalled'), true)
    end()
  }
})

const YEAR_MS = 365 * 86_400_000
const STEADY = Array<number>(20).fill(2_000)
const UNEVEN = STEADY.map((_, i) => 1_000 + ((i * 7_000) % 11_000))

test('the head becomes stale only on a chain that has a known block time', async () => {
  const cases = [
    ['a public chain', { kind: 'public', stampedBlockMs: 12_000 }, [], true],
    ['a private chain, by its headers', { stampedBlockMs: 12_000 }, [], true],
    ['a private chain, by its pace', { headAgeMs: YEAR_MS }, STEADY, true],
    ['a recorded chain', { stampedBlockMs: 12_000, headAgeMs: YEAR_MS }, [], false],
    ['a dev chain on a timer', { kind: 'dev' }, STEADY, true],
    ['a dev chain that is mined by hand', { kind: 'dev' }, UNEVEN, false],
    ['a dev chain after a burst', { kind: 'dev' }, STEADY.map(() => 500), false],
    ['a dev chain that mines on demand', { kind: 'onDemand' }, STEADY, false],
  ] as const
  for (const [name, chain, intervalsMs, isStale] of cases) {
    const { sharedStatus, conditions, live, apply, end } = replica(chain)
    for (const [i, ms] of [...intervalsMs, 10_000].entries()) {
      sharedStatus.announce(i + 1)
      apply(i + 1)
      await live(ms, NO_BLOCKS)
    }
    assert.equal(conditions.has('head/stale'), false, name)
    await live(55_000, NO_BLOCKS)
    assert.equal(conditions.has('head/stale'), isStale, name)
    if (name.includes('dev')) assert.equal(conditions.has('chain/stalled'), isStale, name)
    end()
  }
})

test('on a public chain, a head with an old timestamp is stale even while it advances', async () => {
  const { conditions, live, apply, end } = replica({
    kind: 'public',
    stampedBlockMs: 12_000,
    headAgeMs: 61_000,
  })
  apply(1)
  await live(1_000, 500)
  assert.deepEqual([conditions.has('head/stale'), conditions.has('chain/stalled')], [true, false])
  end()
})

test("the store's lag behind the masters is measured in blocks", async () => {
  const { value, live, apply, end } = replica()
  await live(20_000, 2_000)
  apply(7)
  await live(500, 2_000)
  assert.equal(value('head_lag_blocks'), 11 - 7)
  apply(11)
  await live(500, NO_BLOCKS)
  assert.equal(value('head_lag_blocks'), 0)
  end()
})

test("while the applier is stalled, the feed's last record still announces its block", async () => {
  const { sharedStatus, clock, feed, end } = replica()
  const body = heartbeatAt({ number: 20, hash: `0x${'11'.repeat(32)}` as BlockHash })
  const envelope = { schema: 2, cluster: 'test', producer: 'm1', epoch: 1, incarnation: 1n, sequence: 1 }
  feed.last = [{ position: 9, bytes: encodeRecord({ ...envelope, body }) }]
  feed.next = 10
  await clock.advance(5_000)
  sharedStatus.announce(4)
  sharedStatus.setApplied(9)
  assert.equal(sharedStatus.announcedNumber(), 20)
  sharedStatus.setApplied(10)
  assert.equal(sharedStatus.announcedNumber(), 4)
  end()
})

test('an applier that stays slow is reported as behind, and one that catches up quickly is not', async () => {
  const { sharedStatus, conditions, clock, end, feed } = replica()
  sharedStatus.setReady()
  const follow = async (seconds: number, appliedAfterSeconds: number): Promise<void> => {
    for (let i = 0; i < seconds; i++) {
      feed.next += 10
      feed.read = Math.max(feed.read, feed.next - 10 * appliedAfterSeconds)
      await clock.advance(1_000)
    }
  }
  await follow(20, 0)
  await follow(20, 3)
  assert.equal(conditions.has('replica/behind'), false)
  await follow(30, 9)
  assert.equal(conditions.has('replica/behind'), true)
  await follow(30, 9)
  assert.equal(conditions.has('replica/behind'), true, 'without a flicker')
  await follow(10, 0)
  assert.equal(conditions.has('replica/behind'), false)
  end()
})

test('with a heartbeat every ten seconds, a stale replica returns at the second heartbeat', async () => {
  const { sharedStatus, clock, live, end } = replica()
  await clock.advance(61_000)
  await live(500, NO_BLOCKS)
  await clock.advance(9_500)
  assert.equal(isStale(sharedStatus), true)
  await live(500, NO_BLOCKS)
  await clock.advance(1_000)
  assert.equal(isStale(sharedStatus), false)
  end()
})
