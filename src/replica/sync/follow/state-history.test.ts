import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Header } from '#chain/header/header.ts'
import type { Horizon } from '#lib/options.ts'
import { Feed, partsOf, stored } from '#replica/sync/testing/feed.ts'
import {
  blockSecondsInFeed,
  blockSecondsInStore,
  blocksWithHistory,
  oldestRetained,
  headerBlockTimeMs,
} from './state-history.ts'

/** A chain of 1,000 blocks, 12 s apart, finalized up to 930, with history from 100. */
const ref = (number: number): BlockRef => ({ number, hash: '0x' as BlockRef['hash'] })
const snapshot = {
  heads: { head: ref(1_000), finalized: ref(930), safe: ref(930), verified: ref(1_000) },
  historyFrom: 100,
  chainFrom: 0,
  header: (number: number) =>
    number <= 1_000 ? ({ number, timestamp: 1_700_000_000 + 12 * number } as unknown as Header) : undefined,
}
const kept = (horizon: Horizon, bytes = 0): number => oldestRetained(horizon, snapshot, () => bytes)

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

test('an archive prunes nothing and applies every block with its history', () => {
  assert.equal(kept({ kind: 'all' }, 1e12), 100)
  assert.equal(blocksWithHistory({ kind: 'all' }), Number.POSITIVE_INFINITY)
})

test('headerBlockTimeMs returns the median gap between timestamps if it is a plausible block time', () => {
  /** The chain halted for an hour after block 995. */
  const stamped = (seconds: number, chainFrom = 0) =>
    headerBlockTimeMs({
      ...snapshot,
      chainFrom,
      header: (n) => ({ timestamp: seconds * n + (n > 995 ? 3_600 : 0) }) as Header,
    })
  assert.deepEqual([stamped(12), stamped(2), stamped(12, 998)], [12_000, 2_000, 12_000])
  for (const ms of [stamped(1), stamped(0), stamped(600), stamped(12, 999)]) assert.equal(ms, undefined)
})

test('blocksWithHistory overestimates the blocks that a window in time needs', () => {
  assert.equal(blocksWithHistory({ kind: 'time', seconds: 12 * 200 }, blockSecondsInStore(snapshot)), 401)
})

test('without a measured block time, a one-day window covers a chain with 200 ms blocks', () => {
  const empty = { ...snapshot, heads: { ...snapshot.heads, head: ref(0) } }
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
