import { type HeadMove, MOVE_BLOCKS_MAX } from '#ethereum/chain/block/head-move.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import { Fault } from '#base/lib/fault.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createLineage } from '#ethereum/rpc/subscriptions/machine/lineage.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import { pruneRemoved } from '#store/progress/removed-blocks.ts'
import { dumpTables } from '#store/testing/dump.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { hasMismatch } from '#replica/state-sync/store-reads.ts'
import { withView } from '#store/store.ts'
import { Applier, type ApplierOptions, type ApplierDeps } from './applier.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { PASSED_HEADS_MAX } from '#cluster/link/codec/head.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import { prepareStore } from './starting-point.ts'
import { announcedStore } from '#replica/sync/testing/announced-store.ts'
import {
  address,
  heartbeatAt,
  damaged,
  Feed,
  headAt,
  partsOf,
  stored,
  word,
} from '#replica/sync/testing/feed.ts'
import { allRows, plansOf, publishHistory } from '#replica/sync/testing/history.ts'
import { sized } from '#test/support/size.ts'

const options: ApplierOptions = {
  horizon: { kind: 'blocks', blocks: 128 },
  verify: 'digest',
}

/** Starts a replica's applier on a store. */
async function replica(feed: Feed, kv = memoryKeyValue(), more: Partial<ApplierOptions> = {}) {
  const store = openStore(kv, { compress: stored })
  const { genesis } = feed.chain
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const clock = createVirtualClock()
  const meter = createMeterRegistry()
  const startingPoint = await prepareStore(store, genesis, feed.log, new AbortController().signal)
  const notified: HeadContext[] = []
  const moves: HeadMove[] = []
  const moved: ApplierDeps['moved'] = (decided, made) => {
    notified.push(...decided)
    moves.push(...made)
  }
  const announced = announcedStore(store, sharedStatus)
  const collaborators = { store: announced, sharedStatus, compress: stored, clock, log: silent, moved }
  const metrics = createApplierMetrics(meter)
  const applier = new Applier({ ...options, ...more }, { ...collaborators, metrics }, startingPoint)
  return {
    kv,
    store,
    applier,
    sharedStatus,
    clock,
    meter,
    notified,
    moves,
    /** Applies up to `count` records as one batch. */
    async take(count = Number.POSITIVE_INFINITY): Promise<void> {
      const batch = await feed.log.read(applier.position(), { maxBytes: 1e9 })
      applier.apply(batch.slice(0, count))
    },
    see: <T>(look: (storeView: StoreView) => T): T => see(store, look),
    head: () => see(store, ({ heads }) => heads.head),
  }
}
function see<T>(store: Store, look: (storeView: StoreView) => T): T {
  const storeView = store.view()
  try {
    return look(storeView)
  } finally {
    storeView.release()
  }
}
const refAt = (frame: Frame | undefined) => refOf((frame as Frame).block.header)

test('a store that is killed and restarted at any record ends up identical to one that never stopped', async () => {
  await fc.assert(
    fc.property(plansOf(9), async (plan) => {
      const feed = new Feed()
      await publishHistory(feed, plan)
      const { next } = await feed.log.bounds()
      const whole = await replica(feed)
      while (whole.applier.position() < next) await whole.take(1)
      const expected = allRows(whole.kv)
      for (let cut = 1; cut < next; cut++) {
        const first = await replica(feed)
        while (first.applier.position() < cut) await first.take(1)
        const second = await replica(feed, first.kv) // starts from the stored data only, as after a kill
        while (second.applier.position() < next) await second.take(1)
        assert.deepEqual(allRows(first.kv), expected, `killed before record ${cut}`)
      }
      // Frames of removed blocks expire only with time.
      for (const _ of plan) whole.store.commit((writer) => pruneRemoved(writer, Number.MAX_SAFE_INTEGER))
      assert.equal(
        countSideChainValues(whole.kv),
        await expectedSideChainValues(feed, whole.store),
        'the side-chain store is empty',
      )
    }),
    { numRuns: sized(2, 5) },
  )
})
/** Counts the values in the side-chain table, by their first parts. */
function countSideChainValues(kv: KeyValue): number {
  return dumpTables(kv).side.filter((row) => row.split(' ')[0]?.endsWith('0000')).length
}
/** Counts the side-chain values that the stored fork-choice state expects. */
async function expectedSideChainValues(feed: Feed, store: Store): Promise<number> {
  const { machine } = await prepareStore(store, feed.chain.genesis, feed.log, new AbortController().signal)
  return machine.side().length + [...machine.unfinished().values()].reduce((sum, parts) => sum + parts, 0)
}
test('the store has the same heads whether records are applied in one batch or one by one', async () => {
  await fc.assert(
    fc.property(plansOf(9), async (plan) => {
      const feed = new Feed()
      await publishHistory(feed, plan)
      const slow = await replica(feed)
      const fast = await replica(feed)
      while (slow.applier.position() < (await feed.log.bounds()).next) await slow.take(1)
      await fast.take()
      assert.deepEqual(
        fast.see(({ heads }) => heads),
        slow.see(({ heads }) => heads),
      )
    }),
    { numRuns: 20 },
  )
})

test('gateways are notified of every head in a commit, as if each had been committed separately', async () => {
  let passed = 0
  await fc.assert(
    fc.property(plansOf(9), async (plan) => {
      const feed = new Feed()
      await publishHistory(feed, plan)
      const slow = await replica(feed)
      const fast = await replica(feed)
      while (slow.applier.position() < (await feed.log.bounds()).next) await slow.take(1)
      await fast.take()
      assert.deepEqual(fast.notified, slow.notified.slice(-PASSED_HEADS_MAX))
      passed += fast.notified.length - 1
    }),
    { numRuns: 20 },
  )
  assert.ok(passed > 0)
})

test('gateways are notified of the blocks removed and added by each head move, even within one commit', async () => {
  let undone = 0
  await fc.assert(
    fc.property(plansOf(9), async (plan) => {
      const feed = new Feed()
      await publishHistory(feed, plan)
      const slow = await replica(feed)
      const fast = await replica(feed)
      const lineage = createLineage(1_000)
      let head = slow.head()
      while (slow.applier.position() < (await feed.log.bounds()).next) {
        const before = slow.moves.length
        await slow.take(1)
        for (const move of slow.moves.slice(before)) lineage.addMove(move)
        const change = lineage.between(head, slow.head())
        assert.ok(!('parentless' in change))
        const numbers = slow.see((storeView) => change.added.map(({ hash }) => storeView.numberOf(hash)))
        assert.deepEqual(
          numbers,
          change.added.map(({ number }) => number),
          'what came is on the chain',
        )
        undone += change.removed.length
        head = slow.head()
      }
      await fast.take()
      assert.deepEqual(fast.moves, slow.moves)
    }),
    { numRuns: 20 },
  )
  assert.ok(undone > 0)
})

test('a head move of too many blocks is reported without its blocks', async () => {
  const feed = new Feed()
  await feed.begin()
  const blocks = feed.branch(undefined, '', MOVE_BLOCKS_MAX + 2)
  const last = blocks.pop() as Frame
  await feed.publish('m1', ...blocks.flatMap((frame) => partsOf(frame)), headAt(blocks.at(-1) as Frame))
  await feed.publish('m1', ...partsOf(last), headAt(last))
  const { take, moves } = await replica(feed)
  await take()
  const join = refAt(blocks.at(-1))
  assert.deepEqual(
    moves.map(({ change }) => change),
    ['cut', { join, removed: [], added: [refAt(last)] }],
  )
})

test('a reorg is one commit: a reader sees the old head or the new one', async () => {
  const feed = new Feed()
  await feed.begin()
  const old = feed.branch(undefined, '', 3)
  await feed.publish('m1', ...old.flatMap((frame) => partsOf(frame)), headAt(old.at(-1) as Frame))
  const { take, see: look, head, sharedStatus } = await replica(feed)
  await take()
  const before = look(({ sequence }) => sequence)
  const other = feed.branch(undefined, 'x', 5)
  await feed.publish('m1', ...other.flatMap((frame) => partsOf(frame)), headAt(other.at(-1) as Frame))
  await take()
  assert.deepEqual(head(), refAt(other.at(-1)))
  assert.equal(
    look(({ sequence }) => sequence),
    before + 1,
  )
  assert.equal(sharedStatus.sequence(), before + 1)
  const [first] = old
  assert.ok(
    look((storeView) => storeView.side(bytesOf(first as Frame))) !== undefined,
    'undone blocks are in the side-chain store',
  )
})
function bytesOf({ block }: Frame): Uint8Array {
  return Uint8Array.from(Buffer.from(block.header.hash.slice(2), 'hex'))
}

test('a shorter branch is held back until it reaches the old height', async () => {
  const feed = new Feed()
  await feed.begin()
  const long = feed.branch(undefined, '', 4)
  await feed.publish('m1', ...long.flatMap((frame) => partsOf(frame)), headAt(long.at(-1) as Frame))
  const { take, head, sharedStatus, applier, notified, moves } = await replica(feed)
  await take()
  const short = feed.branch(undefined, 'short', 4)
  await feed.publish('m1', ...partsOf(short[0] as Frame), headAt(short[0] as Frame))
  await take()
  assert.deepEqual(head(), refAt(long[3]), 'the lower head is not shown')
  assert.ok(sharedStatus.applied() < applier.position(), 'what is held back is not applied')
  assert.ok((applier.heldForMs() ?? 0) > 0)
  assert.equal(notified.length, 1, 'no gateway is notified of it')
  assert.equal(moves.length, 1)
  await feed.publish('m1', ...short.slice(1).flatMap((frame) => partsOf(frame)), headAt(short[3] as Frame))
  await take()
  assert.deepEqual(head(), refAt(short[3]), 'as high, it is taken at once')
  assert.equal(moves.length, 3, 'the way to it leads over the head that was held back')
  assert.equal(applier.heldForMs(), undefined)
})

test('a branch that stays shorter is applied once, after two block times', async () => {
  const feed = new Feed()
  await feed.begin()
  const long = feed.branch(undefined, '', 4)
  await feed.publish('m1', ...long.flatMap((frame) => partsOf(frame)), headAt(long.at(-1) as Frame))
  const { take, head, clock, applier, meter, sharedStatus } = await replica(feed)
  await take()
  const [short] = feed.branch(undefined, 'short', 1)
  await feed.publish('m1', ...partsOf(short as Frame), headAt(short as Frame))
  await take()
  await clock.advance((applier.heldForMs() ?? 0) - 1)
  applier.flush()
  assert.deepEqual(head(), refAt(long[3]))
  await clock.advance(1)
  applier.flush()
  assert.deepEqual(head(), refAt(short))
  assert.match(meter.render(), /drover_replica_head_rollbacks_total 1\n/)
  assert.equal(sharedStatus.announcedNumber(), 1, 'a request for block 2 does not wait for it')
})

test('a master that follows a lower head late retracts what its heartbeats announced in the meantime', async () => {
  const feed = new Feed()
  await feed.begin()
  const long = feed.branch(undefined, '', 4)
  const [old, short] = [long.at(-1), ...feed.branch(undefined, 'short', 1)] as [Frame, Frame]
  await feed.publish('m1', ...long.flatMap((frame) => partsOf(frame)), headAt(old))
  await feed.publish('m2', headAt(old))
  await feed.publish('m1', ...partsOf(short), headAt(short), heartbeatAt(refAt(short)))
  await feed.publish('m2', heartbeatAt(refAt(old)))
  const { take, sharedStatus } = await replica(feed)
  await take()
  assert.equal(sharedStatus.announcedNumber(), 4)
  await feed.publish('m2', headAt(short))
  await take()
  assert.equal(sharedStatus.announcedNumber(), 1)
})

test("the announced number falls with the head when a lower head's frame arrives after its head event", async () => {
  const feed = new Feed()
  await feed.begin()
  const long = feed.branch(undefined, '', 4)
  const [old, short] = [long.at(-1), ...feed.branch(undefined, 'short', 1)] as [Frame, Frame]
  await feed.publish('m1', ...long.flatMap((frame) => partsOf(frame)), headAt(old), headAt(short))
  const { take, sharedStatus } = await replica(feed)
  await take()
  assert.equal(sharedStatus.announcedNumber(), 4)
  await feed.publish('m1', ...partsOf(short))
  await take()
  assert.equal(sharedStatus.announcedNumber(), 1)
})

test('one master losing blocks does not retract blocks that the cluster has', async () => {
  const feed = new Feed()
  await feed.begin()
  const chain = feed.branch(undefined, '', 4)
  await feed.publish('m1', ...chain.flatMap((frame) => partsOf(frame)), headAt(chain[3] as Frame))
  await feed.publish('m2', headAt(chain[3] as Frame), headAt(chain[0] as Frame))
  const { take, sharedStatus } = await replica(feed)
  await take()
  assert.equal(sharedStatus.announcedNumber(), 4)
})

test('neither a burst of blocks nor a restart shortens the hold of a lower head', async () => {
  const feed = new Feed()
  await feed.begin()
  const first = await replica(feed)
  first.sharedStatus.setReady()
  const chain = feed.branch(undefined, '', 41) // with timestamps 12 s apart
  for (const frame of chain) {
    await feed.publish('m1', ...partsOf(frame), headAt(frame))
    await first.clock.advance(500)
    await first.take()
  }
  const [short] = feed.branch(undefined, 'short', 1)
  await feed.publish('m1', ...partsOf(short as Frame), headAt(short as Frame))
  for (const incarnation of [first, await replica(feed, first.kv)]) {
    await incarnation.take()
    assert.deepEqual(incarnation.head(), refAt(chain.at(-1)))
    assert.equal(incarnation.applier.heldForMs(), 24_000)
  }
})

test('a lower head from a dev node is held back too, but for a shorter time', async () => {
  const feed = new Feed()
  await feed.begin(true)
  const chain = feed.branch(undefined, '', 4)
  await feed.publish('m1', ...chain.flatMap((frame) => partsOf(frame)), headAt(chain[3] as Frame))
  const { take, head, clock, applier } = await replica(feed)
  await take()
  const [short] = feed.branch(undefined, 'short', 1)
  await feed.publish('m1', ...partsOf(short as Frame), headAt(short as Frame))
  await take()
  assert.deepEqual([head(), applier.heldForMs()], [refAt(chain[3]), 500])
  await clock.advance(500)
  applier.flush()
  assert.deepEqual(head(), refAt(short))
})

test('a frame that fails verification halts the applier at its parent, even after a restart', async () => {
  const feed = new Feed()
  await feed.begin()
  const [a, b, c] = feed.branch(undefined, '', 3) as [Frame, Frame, Frame]
  await feed.publish('m1', ...partsOf(a), headAt(a), ...damaged(partsOf(b)))
  const first = await replica(feed)
  await first.take()
  await feed.publish('m1', headAt(b), ...partsOf(c), headAt(c))
  for (const incarnation of [first, await replica(feed, first.kv), await replica(feed)]) {
    await incarnation.take()
    assert.deepEqual(incarnation.head(), refAt(a))
    assert.match(
      incarnation.applier.halted() ?? '',
      new RegExp(`block 2 ${refAt(b).hash} failed verification: .*digest`),
    )
    assert.deepEqual(incarnation.applier.badFrame(), { number: 2, producer: 'm1' })
  }
})

test('a halt ends when the bad frame is reorged out, and resumes when the head returns to it', async () => {
  const feed = new Feed()
  await feed.begin()
  const [bad, child, grandchild] = feed.branch(undefined, 'bad', 3) as [Frame, Frame, Frame]
  const [a, b] = feed.branch(undefined, '', 2) as [Frame, Frame]
  const { take, head, applier, kv } = await replica(feed)
  await feed.publish('m1', ...damaged(partsOf(bad)), headAt(bad), ...partsOf(child), headAt(child))
  await feed.publish('m1', ...partsOf(a), ...partsOf(b), headAt(b))
  await take()
  assert.deepEqual([head(), applier.halted()], [refAt(b), undefined])
  await feed.publish('m1', ...partsOf(grandchild), headAt(grandchild))
  const restarted = await replica(feed, kv)
  await restarted.take()
  assert.deepEqual(restarted.head(), refAt(b))
  assert.match(restarted.applier.halted() ?? '', /^block 1 /)
})

test("strict verification recomputes the header's roots, which digests do not prove", async () => {
  const feed = new Feed()
  await feed.begin()
  const [a] = feed.branch(undefined, '', 1) as [Frame] // its header's roots are zeros
  await feed.publish('m1', ...partsOf(a), headAt(a))
  const strict = await replica(feed, memoryKeyValue(), { verify: 'strict' })
  await strict.take()
  assert.equal(strict.head().number, 0)
  assert.match(strict.applier.halted() ?? '', /transactionsRoot is 0x/)
})

test('a bad frame on a non-canonical branch does not halt the applier', async () => {
  const feed = new Feed()
  await feed.begin()
  const [a, b] = feed.branch(undefined, '', 2) as [Frame, Frame]
  const other = feed.block(a, 'other', 1)
  await feed.publish('m1', ...partsOf(a), headAt(a), ...damaged(partsOf(other)), ...partsOf(b), headAt(b))
  const { take, head, applier } = await replica(feed)
  await take()
  assert.deepEqual(head(), refAt(b))
  assert.equal(applier.halted(), undefined)
})

test('the verified head is the highest block whose ancestors are all proven, and falls back in a reorg', async () => {
  const feed = new Feed()
  await feed.begin()
  const a = feed.block(undefined, '', 1, 'root')
  const b = feed.block(a, '', 2, 'none')
  const c = feed.block(b, '', 3, 'root')
  const { take, see: look } = await replica(feed)
  const verified = () => look(({ heads }) => heads.verified)
  await feed.publish('m1', ...[a, b, c].flatMap((frame) => partsOf(frame)), headAt(c))
  await take()
  assert.deepEqual(verified(), refAt(a))
  const d = feed.block(a, 'd', 4, 'receipts')
  const e = feed.block(d, 'd', 5, 'root')
  await feed.publish('m1', ...partsOf(d), ...partsOf(e), headAt(e))
  await take()
  assert.deepEqual(verified(), refAt(e))
  const f = feed.block(undefined, 'f', 6, 'none')
  const onF = [f, ...feed.branch(f, 'f', 2)]
  await feed.publish('m1', ...onF.flatMap((frame) => partsOf(frame)), headAt(onF[2] as Frame))
  await take()
  assert.deepEqual(verified(), refOf(feed.chain.genesis.header))
})

test('a failed commit changes nothing and can be retried', async () => {
  const feed = new Feed()
  await feed.begin()
  const old = feed.branch(undefined, '', 3)
  const other = feed.branch(undefined, 'x', 4)
  await feed.publish('m1', ...old.flatMap((frame) => partsOf(frame)), headAt(old[2] as Frame))
  const kv = memoryKeyValue()
  let isFull = false
  const full: KeyValue = {
    ...kv,
    write: (change) =>
      kv.write((tx) => {
        const done = change(tx)
        if (isFull) throw new Fault('store/disk-low', 'full')
        return done
      }),
  }
  const { take, head } = await replica(feed, full as typeof kv)
  await take()
  await feed.publish('m1', ...other.flatMap((frame) => partsOf(frame, 2)), headAt(other[3] as Frame))
  isFull = true
  await assert.rejects(take(), { code: 'store/disk-low' })
  await assert.rejects(take(), { code: 'store/disk-low' })
  assert.deepEqual(head(), refAt(old[2]))
  isFull = false
  await take()
  assert.deepEqual(head(), refAt(other[3]))
})

test('records without a decision are not committed until many have accumulated', async () => {
  const feed = new Feed()
  await feed.begin()
  const base = refOf(feed.chain.genesis.header)
  const { take, see: look, applier } = await replica(feed)
  const before = look(({ sequence }) => sequence)
  await feed.publish('m1', ...Array.from({ length: 999 }, () => heartbeatAt(base)))
  await take()
  assert.equal(
    look(({ sequence }) => sequence),
    before,
  )
  await feed.publish('m1', heartbeatAt(base))
  await take()
  assert.equal(
    look(({ position }) => position),
    applier.position(),
  )
})

test('state is kept for the history window and for all unfinalized blocks', async () => {
  const feed = new Feed()
  await feed.begin()
  const chain = feed.branch(undefined, '', 300)
  const at = (number: number): Frame => chain[number - 1] as Frame
  await feed.publish('m1', ...chain.flatMap((frame) => partsOf(frame)), headAt(at(300), at(100)))
  const { take, see: look, applier } = await replica(feed)
  await take()
  const historyFrom = () => look((storeView) => storeView.historyFrom)
  while (applier.compact());
  assert.equal(historyFrom(), 100, 'what is not final can be undone')
  await feed.publish('m1', headAt(at(300), at(290)))
  await take()
  while (applier.compact());
  assert.equal(historyFrom(), 172, 'the horizon is 128 blocks')
  const before = look(({ sequence }) => sequence)
  assert.equal(applier.compact(), false)
  assert.equal(
    look(({ sequence }) => sequence),
    before,
    'compaction without work commits nothing',
  )
})

test('the feed position that decided the head is stored with it', async () => {
  const feed = new Feed()
  await feed.begin()
  const [a] = feed.branch(undefined, '', 1) as [Frame]
  await feed.publish('m1', ...partsOf(a), headAt(a), heartbeatAt(refAt(a)))
  const { take, see: look } = await replica(feed)
  await take()
  assert.equal(decodeFeedProgress(look((storeView) => storeView.machine()) as Uint8Array).decidedAt, 2)
})

test('a feed with another genesis, a replaced feed and a truncated feed are each rejected with a specific Fault', async () => {
  const feed = new Feed()
  await publishHistory(feed, [{ depth: 0, parts: 1, sibling: 'none' }])
  const { signal } = new AbortController()
  const { genesis } = feed.chain
  const other = createChainBuilder({
    accounts: [{ address: address(1), after: { nonce: 1n, balance: 2n, codeHash: word(0) } }],
  }).genesis
  const foreign = { ...other, header: { ...other.header, stateRoot: stateRoot([...other.accounts], []) } }
  const empty = openStore(memoryKeyValue(), { compress: stored })
  await assert.rejects(prepareStore(empty, foreign, feed.log, signal), {
    code: 'replica/foreign-genesis',
  })
  const { take, store } = await replica(feed)
  await take()
  const open = (log: Feed['log']) => prepareStore(store, genesis, log, signal)
  await open(feed.log)
  await assert.rejects(open(createMemoryRecordLog('another')), { code: 'feed/replaced' })

  const records = await feed.log.read(0, { maxBytes: 1e9 })
  await feed.log.trim(records.length)
  await open(feed.log)
  await feed.publish('m1', heartbeatAt(refOf(genesis.header)), heartbeatAt(refOf(genesis.header)))
  await feed.log.trim(records.length + 1)
  await assert.rejects(open(feed.log), { code: 'feed/too-old' })
})

test('a log index that is far behind reports its time per block', async () => {
  const feed = new Feed()
  await feed.begin()
  // Including its own row, each block has 500 index rows, so a step covers 20 blocks.
  const logs = [
    Array.from({ length: 499 }, (_, i) => ({ address: makeAddress(i), topics: [], data: new Uint8Array(0) })),
  ]
  const chain: Frame[] = []
  while (chain.length < 50) chain.push(feed.chain.next({ parent: chain.at(-1) ?? feed.chain.genesis, logs }))
  await feed.publish('m1', ...chain.flatMap((frame) => partsOf(frame)), headAt(chain.at(-1) as Frame))
  const { take, applier, sharedStatus, clock } = await replica(feed)
  await take()
  while (applier.compact()) await clock.advance(100)
  assert.equal(sharedStatus.indexUs(), 5_000)
})

test('the first frame of a block stays applied, and a mismatch is stored at once', async () => {
  const feed = new Feed()
  await feed.begin()
  const { take, head, store } = await replica(feed)
  const frame = feed.block(undefined, '', 1)
  const { delta, deltaHash } = feed.block(undefined, 'other', 11)
  await feed.publish('m1', ...partsOf(frame), headAt(frame))
  await take()
  assert.equal(withView(store, hasMismatch), false)
  await feed.publish('m2', ...partsOf({ ...frame, delta, deltaHash }))
  await take()
  assert.deepEqual([head(), withView(store, hasMismatch)], [refAt(frame), true])
})
