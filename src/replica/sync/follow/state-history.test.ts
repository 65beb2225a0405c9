import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Horizon } from '#base/lib/options.ts'
import { Feed, partsOf, stored } from '#replica/sync/testing/feed.ts'
import { silent } from '#base/io/logger.ts'
import { createApplierMetrics, REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { HistoryLimit, LOW_DISK_BYTES_MIN } from './history-limit.ts'
import {
  blockSecondsInFeed,
  blockSecondsInStore,
  blocksWithHistory,
  oldestRetained,
  headerBlockTimeMs,
} from './state-history.ts'

/** A chain of 1,000 blocks, 12 s apart, finalized up to 930, with history from 100. */
const ref = (number: number): BlockRef => ({ number, hash: '0x' as BlockRef['hash'] })
const storeView = {
  heads: { head: ref(1_000), finalized: ref(930), safe: ref(930), verified: ref(1_000) },
  historyFrom: 100,
  chainFrom: 0,
  header: (number: number) =>
    number <= 1_000 ? ({ number, timestamp: 1_700_000_000 + 12 * number } as unknown as Header) : undefined,
}
const kept = (horizon: Horizon, bytes = 0): number => oldestRetained(horizon, storeView, () => bytes)

test('a window in blocks keeps the state of that many blocks before the head', () => {
  assert.equal(kept({ kind: 'blocks', blocks: 128 }), 872)
  assert.equal(kept({ kind: 'blocks', blocks: 2_000 }), 100)
})

test('the state of unfinalized blocks is kept regardless of the window', () => {
  assert.equal(kept({ kind: 'blocks', blocks: 10 }), 930)
  assert.equal(kept({ kind: 'time', seconds: 1 }), 930)
})

test('a window in time keeps the state that was current that long before the head, to the second', () => {
  assert.equal(kept({ kind: 'time', seconds: 12 * 200 }), 800)
  assert.equal(kept({ kind: 'time', seconds: 12 * 200 + 1 }), 799)
  assert.equal(kept({ kind: 'time', seconds: 12 * 200 - 1 }), 800)
  assert.equal(kept({ kind: 'time', seconds: 1_000_000 }), 100)
})

test('a window in bytes prunes a few blocks at a time while the history is too large', () => {
  assert.equal(kept({ kind: 'bytes', bytes: 1_000 }, 1_001), 116)
  assert.equal(kept({ kind: 'bytes', bytes: 1_000 }, 1_000), 100)
})

test('with a size, the bound that is reached first applies', () => {
  assert.equal(kept({ kind: 'blocks', blocks: 128, bytes: 1_000 }, 1_001), 872)
  assert.equal(kept({ kind: 'blocks', blocks: 2_000, bytes: 1_000 }, 1_001), 116)
  assert.equal(kept({ kind: 'time', seconds: 1_000_000, bytes: 1_000 }, 1_001), 116)
  assert.equal(kept({ kind: 'time', seconds: 12 * 200, bytes: 1_000 }, 1_000), 800)
})

/** Returns a function that gives the oldest retained block, and whether the history counts as short. */
function limited(horizon: Horizon) {
  const metrics = createApplierMetrics(createMeterRegistry())
  const conditions = createConditions(REPLICA_CONDITIONS, { log: silent, gauge: metrics.condition })
  let now = { bytes: 0, isDiskLow: false }
  const store = { historyBytes: () => now.bytes }
  const limit = new HistoryLimit(horizon, { store, metrics, conditions, isDiskLow: () => now.isDiskLow })
  return (bytes: number, { isDiskLow = false, historyFrom = 100 } = {}) => {
    now = { bytes, isDiskLow }
    return [limit.oldest({ ...storeView, historyFrom }), conditions.has('replica/short-history')]
  }
}

test('a history that has reached its size limit is pruned, and does not count as short', () => {
  const at = limited({ kind: 'blocks', blocks: 900, bytes: 1_000 })
  assert.deepEqual(at(1_000), [100, false])
  assert.deepEqual(at(1_001), [116, false])
  assert.deepEqual(at(800, { historyFrom: 116 }), [116, false])
  assert.deepEqual(at(800, { historyFrom: 99 }), [100, false])
  assert.deepEqual(limited({ kind: 'bytes', bytes: 1_000 })(1_001), [116, false])
})

test('on a low disk, a history with a size limit stops growing, unless it is small', () => {
  const low = { isDiskLow: true }
  for (const horizon of [
    { kind: 'blocks', blocks: 900, bytes: 16e9 },
    { kind: 'bytes', bytes: 16e9 },
  ] as const) {
    const large = limited(horizon)
    const small = limited(horizon)
    assert.deepEqual(
      [large(1e9, low), large(1e9 + 1, low), large(1e9 + 1)],
      [
        [100, false],
        [116, true],
        [100, false],
      ],
    )
    assert.deepEqual(
      [small(1, low), small(LOW_DISK_BYTES_MIN, low)],
      [
        [100, false],
        [100, false],
      ],
    )
  }
  for (const at of [limited({ kind: 'blocks', blocks: 900 }), limited({ kind: 'all' })])
    assert.deepEqual(
      [at(1e9, low), at(1e12, low)],
      [
        [100, false],
        [100, false],
      ],
    )
})

test('an archive prunes nothing and applies every block with its history', () => {
  assert.equal(kept({ kind: 'all' }, 1e12), 100)
  assert.equal(blocksWithHistory({ kind: 'all' }), Number.POSITIVE_INFINITY)
})

test('headerBlockTimeMs returns the median gap between timestamps if it is a plausible block time', () => {
  /** The chain halted for an hour after block 995. */
  const stamped = (seconds: number, chainFrom = 0) =>
    headerBlockTimeMs({
      ...storeView,
      chainFrom,
      header: (n) => ({ timestamp: seconds * n + (n > 995 ? 3_600 : 0) }) as Header,
    })
  assert.deepEqual([stamped(12), stamped(2), stamped(12, 998)], [12_000, 2_000, 12_000])
  for (const ms of [stamped(1), stamped(0), stamped(600), stamped(12, 999)]) assert.equal(ms, undefined)
})

test('blocksWithHistory overestimates the blocks that a window in time needs', () => {
  assert.equal(blocksWithHistory({ kind: 'time', seconds: 12 * 200 }, blockSecondsInStore(storeView)), 401)
})

test('a jump in timestamps does not shorten a window in time', () => {
  const header = (number: number) =>
    ({ number, timestamp: 12 * number + (number > 950 ? 2 * 86_400 : 0) }) as unknown as Header
  const blockSeconds = blockSecondsInStore({ ...storeView, header })
  assert.equal(blocksWithHistory({ kind: 'time', seconds: 12 * 200 }, blockSeconds), 401)
})

test('without a measured block time, a one-day window covers a chain with 200 ms blocks', () => {
  const empty = { ...storeView, heads: { ...storeView.heads, head: ref(0) } }
  assert.ok(blocksWithHistory({ kind: 'time', seconds: 86_400 }, blockSecondsInStore(empty)) >= 432_000)
})

test('blockSecondsInFeed measures the block time from the last frames, unless one is corrupt', async () => {
  const feed = new Feed()
  const parts = feed.branch(undefined, '', 11).flatMap((frame) => partsOf(frame))
  await feed.publish(
    'm1',
    ...parts,
    ...parts.slice(-1).map((part) => ({ ...part, bytes: part.bytes.subarray(0, 99) })),
  )
  const upTo = (end: number) =>
    blockSecondsInFeed({ from: 0, end }, { feed: feed.log, compress: stored }, new AbortController().signal)
  assert.deepEqual([await upTo(1), await upTo(11), await upTo(12)], [undefined, 11.9, undefined])
})
