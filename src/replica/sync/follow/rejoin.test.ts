import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { fallsShortOf } from '#ethereum/chain/block/decided-head.ts'
import type { Heartbeat } from '#cluster/feed/records/records.ts'
import { silent } from '#base/io/logger.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { Feed, headAt, heartbeatAt, partsOf, stored } from '#replica/sync/testing/feed.ts'
import { feedWithGap, slotBlocks } from '#replica/sync/testing/gap.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { withView } from '#store/store.ts'
import { comparable, dumpTables } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { Applier } from './applier.ts'
import { rejoinFeed } from './rejoin.ts'
import { isAheadOfFeed, prepareStore, readStartingPoint } from './starting-point.ts'

const OPTIONS = { horizon: { kind: 'all' }, verify: 'digest' } as const
const { signal } = new AbortController()
const recordsOf = (log: RecordLog, from = 0) => log.read(from, { maxBytes: Infinity })

/** Creates a store that has applied a whole feed. */
async function replicaOf({ chain, log }: Feed) {
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored })
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const metrics = createApplierMetrics(createMeterRegistry())
  const deps = {
    store,
    sharedStatus,
    metrics,
    compress: stored,
    clock: createVirtualClock(),
    log: silent,
    moved() {},
  }
  const follow = async (feed: RecordLog): Promise<void> => {
    let applier = new Applier(OPTIONS, deps, readStartingPoint(store))
    for (const record of await recordsOf(feed, applier.position())) {
      applier.apply([record])
      if (applier.wasReset()) applier = new Applier(OPTIONS, deps, readStartingPoint(store))
    }
    while (applier.compact()) continue
  }
  await prepareStore(store, chain.genesis, log, signal)
  await follow(log)
  let progress = sharedStatus.rejoinProgress()
  return {
    progress: () => progress,
    follow,
    rollbacks: sharedStatus.rollbacks,
    heads: () => withView(store, ({ heads }) => heads),
    tables: () => comparable(dumpTables(kv)),
    /** Returns whether the records that are on the feed now suffice. */
    async rejoin(feed: RecordLog, { hasTrie = false } = {}): Promise<boolean> {
      assert.ok(await isAheadOfFeed(store, feed))
      const tail = async function* (from: number) {
        yield await recordsOf(feed, from)
        progress = sharedStatus.rejoinProgress()
      }
      const own = { ...store, keepsTrie: () => hasTrie }
      await rejoinFeed(OPTIONS, { ...deps, store: own, feed: { ...feed, tail }, onRecords() {} }, signal)
      return !(await isAheadOfFeed(store, feed))
    },
  }
}

async function truncated(feed: Feed, length: number): Promise<Feed> {
  const rest = new Feed(feed.chain)
  await rest.log.append((await recordsOf(feed.log)).slice(0, length).map(({ bytes }) => bytes))
  return rest
}

async function publish(
  feed: Feed,
  master: string,
  frames: readonly Frame[],
  finalized?: Frame,
): Promise<void> {
  for (const frame of frames) await feed.publish(master, ...partsOf(frame, 2), headAt(frame, finalized))
}

test('a store rejoins a feed that was cut at any position, on whichever branch that continues', async () => {
  const feed = new Feed()
  const trunk = feed.branch(undefined, 'trunk', 2)
  const [left, right, unseen] = ['left', 'right', 'unseen'].map((name) => feed.branch(trunk[1], name, 5)) as [
    Frame[],
    Frame[],
    Frame[],
  ]
  await feed.begin()
  await publish(feed, 'm1', [...trunk, ...left.slice(0, 1)])
  await publish(feed, 'm1', right.slice(0, 2), trunk[1])
  for (let length = 0; length < (await feed.log.bounds()).next; length++)
    for (const branch of [left, right, unseen]) {
      const replica = await replicaOf(feed)
      const rest = await truncated(feed, length)
      const before = replica.heads()
      if (length === 0) await rest.begin()
      await publish(rest, 'm2', trunk)
      assert.equal(await replica.rejoin(rest.log), false)
      assert.deepEqual(replica.heads(), before)
      await publish(rest, 'm2', branch, trunk[1])
      assert.ok(await replica.rejoin(rest.log), `cut at ${length}`)
      await replica.follow(rest.log)
      const fresh = await replicaOf(rest)
      assert.deepEqual([replica.heads(), replica.tables()], [fresh.heads(), fresh.tables()])
    }
})

test('a store waits for the feed to finalize as much, and never leaves its finalized block', async () => {
  const feed = new Feed()
  const own = feed.branch(undefined, 'own', 3)
  const other = feed.branch(undefined, 'other', 4)
  await feed.begin()
  await publish(feed, 'm1', own, own[1])
  for (const [frames, finalized] of [
    [own, own[0]],
    [other, other[2]],
  ] as const) {
    const rest = await truncated(feed, 1)
    await publish(rest, 'm2', frames, finalized)
    assert.equal(await (await replicaOf(feed)).rejoin(rest.log), false)
  }
})

test('a store does not wait for finality if a master may be healing a gap from its trie', async () => {
  const { feed, young } = await feedWithGap()
  const { next: length } = await feed.log.bounds()
  const frames = slotBlocks(young, 2, 2)
  await publish(feed, 'm2', frames, frames[0])
  for (const level of ['root', 'healed'] as const)
    for (const hasTrie of [false, true]) {
      const replica = await replicaOf(feed)
      const rest = await truncated(feed, length)
      await publish(
        rest,
        'm3',
        frames.map((frame) => ({ ...frame, level })),
      )
      assert.equal(await replica.rejoin(rest.log, { hasTrie }), hasTrie && level === 'healed')
      if (level === 'healed') continue
      // A gap follows the ordinary frames, and its first frame needs the trie.
      await rest.publish('m3', { ...(heartbeatAt(replica.heads().head) as Heartbeat), healing: true })
      assert.equal(await replica.rejoin(rest.log, { hasTrie }), hasTrie)
    }
})

test('a store rejoins a trimmed feed from a checkpoint, if it has one in common', async () => {
  const feed = new Feed()
  const frames = feed.branch(undefined, 'a', 12)
  await feed.begin()
  for (const frame of frames) {
    await feed.publish('m1', ...Array.from({ length: 50 }, () => heartbeatAt(refOf(frame.block.header))))
    await publish(feed, 'm1', [frame])
  }
  for (const length of [600, 450, 300, 220]) {
    const replica = await replicaOf(feed)
    const rest = await truncated(feed, length)
    await publish(rest, 'm2', frames)
    await rest.log.trim(200)
    if (length > 256) assert.ok(await replica.rejoin(rest.log))
    else await assert.rejects(replica.rejoin(rest.log), { code: 'feed/too-old' })
  }
})

test('a store keeps what it has since a gap, if a trimmed feed loses that gap and repeats it', async () => {
  const { feed } = await feedWithGap((head) => [
    ...Array.from({ length: 130 }, () => heartbeatAt(refOf(head.block.header))),
    headAt(head, head),
  ])
  const replica = await replicaOf(feed)
  const rest = await truncated(feed, 140)
  const before = replica.tables()
  await rest.publish('m1', heartbeatAt(replica.heads().head))
  await rest.log.append((await recordsOf(feed.log, 140)).map(({ bytes }) => bytes))
  await rest.log.trim(100)
  assert.ok(await replica.rejoin(rest.log))
  assert.deepEqual(replica.tables(), before)
})

test('a store never mixes its own frames of a gap with those that replace them on the feed', async () => {
  const { feed, last, young } = await feedWithGap()
  const { next: length } = await feed.log.bounds()
  const [exact = [], some = [], other = []] = [2, 3, 4].map((value) => slotBlocks(young, 4, value))
  const healedWith = (changes: readonly Frame[]): Frame[] =>
    exact.map(({ block }, i) => ({ ...(changes[i] as Frame), block, level: i < 3 ? 'healing' : 'healed' }))
  for (const [lost, again, finalized] of [
    [healedWith(some), healedWith(other), last],
    [healedWith(some), exact, last],
    [exact, healedWith(other), last],
    [exact, healedWith(other), exact[0]], // it cannot undo its frames, and is reset
  ] as const) {
    const before = await truncated(feed, length)
    const rest = await truncated(feed, length)
    await publish(before, 'm2', lost.slice(0, 2), finalized)
    await publish(rest, 'm3', again, finalized)
    const replica = await replicaOf(before)
    const fresh = await replicaOf(rest)
    assert.ok(await replica.rejoin(rest.log))
    await replica.follow(rest.log)
    assert.deepEqual(replica.heads(), fresh.heads())
    assert.deepEqual(replica.tables().storage, finalized === last ? fresh.tables().storage : [])
  }
})

test('a store keeps a finalized gap, unless the feed now has another frame at or below that block', async () => {
  const { feed, young } = await feedWithGap()
  const { next: length } = await feed.log.bounds()
  const frames = slotBlocks(young, 6, 2).map(
    (frame, i): Frame => (i < 4 ? { ...frame, level: i < 3 ? 'healing' : 'healed' } : frame),
  )
  const { delta, deltaHash } = slotBlocks(young, 1, 3)[0] as Frame
  await publish(feed, 'm2', frames.slice(0, 1))
  await publish(feed, 'm2', frames.slice(1, 5), frames[1])
  for (const changed of [-1, 0, 1, 2]) {
    const again = frames.map((frame, i) => (i === changed ? { ...frame, delta, deltaHash } : frame))
    const replica = await replicaOf(feed)
    const rest = await truncated(feed, length)
    await publish(rest, 'm3', again.slice(0, 1))
    await publish(rest, 'm3', again.slice(1), frames[1])
    assert.ok(await replica.rejoin(rest.log))
    await replica.follow(rest.log)
    const expected = changed === 0 || changed === 1 ? [] : (await replicaOf(rest)).tables().storage
    assert.deepEqual(replica.tables().storage, expected, `frame ${changed} differs`)
  }
})

test('a store that is ahead of the feed reports up to which block of a gap they have the same state', async () => {
  const { feed, young } = await feedWithGap()
  const { next: length } = await feed.log.bounds()
  const frames = slotBlocks(young, 4, 2).map((frame): Frame => ({ ...frame, level: 'healing' }))
  const { delta, deltaHash } = slotBlocks(young, 1, 3)[0] as Frame
  await publish(feed, 'm2', frames, frames[3])
  for (const changed of [0, 1, 2, 3]) {
    const again = frames.map((frame, i) => (i === changed ? { ...frame, delta, deltaHash } : frame))
    const replica = await replicaOf(feed)
    const rest = await truncated(feed, length)
    await publish(rest, 'm3', again.slice(0, 3))
    assert.equal(await replica.rejoin(rest.log), false)
    assert.deepEqual(replica.progress(), { feedHead: 506, common: 503 + changed })
  }
})

test('rollbacks excuse a lower head only if the feed has been as high as the served one', async () => {
  const feed = new Feed()
  await feed.begin()
  for (const length of [5, 4, 3]) {
    const frames = feed.branch(undefined, `of ${length}`, length)
    await feed.publish('m1', ...frames.flatMap((frame) => partsOf(frame)), headAt(frames.at(-1) as Frame))
  }
  const { heads, rollbacks } = await replicaOf(feed)
  const at = (position: number, number: number) => ({
    ...heads(),
    position,
    head: { ...heads().head, number },
  })
  assert.deepEqual(
    [4, 5, 6].map((served) => fallsShortOf(at(6, served), at(15, 3), rollbacks())),
    [false, false, true],
  )
})
