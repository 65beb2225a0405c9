import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { branchTo } from '#replica/rpc/view/side-chain.ts'
import { Applier, type ApplierOptions } from '#replica/sync/follow/applier.ts'
import { catchUp } from '#replica/sync/follow/catch-up.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { announcedStore } from '#replica/sync/testing/announced-store.ts'
import { type Feed, stored } from '#replica/sync/testing/feed.ts'
import { feedWithGap } from '#replica/sync/testing/gap.ts'
import { allRows } from '#replica/sync/testing/history.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { killAfter, Killed } from '#store/testing/kill-after.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'

const options: ApplierOptions = {
  horizon: { kind: 'blocks', blocks: 128 },
  verify: 'digest',
}
const { signal } = new AbortController()
const NEVER = { batchBlocks: 8, blocksMin: Number.POSITIVE_INFINITY }
const ALWAYS = { batchBlocks: 8, blocksMin: 1 }

/** Runs a replica to the feed's end. */
async function runReplica(feed: Feed, kv: KeyValue, limits = NEVER): Promise<readonly HeadMove[]> {
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const store = openStore(kv, { compress: stored })
  const moves: HeadMove[] = []
  const deps = {
    compress: stored,
    log: silent,
    clock: createVirtualClock(),
    sharedStatus,
    store: announcedStore(store, sharedStatus),
    metrics: createApplierMetrics(createMeterRegistry()),
    moved: (_: unknown, made: readonly HeadMove[]) => void moves.push(...made),
  }
  const { next } = await feed.log.bounds()
  for (let position = 0; position < next;) {
    const begun = await prepareStore(store, undefined, feed.log, signal)
    sharedStatus.setSequence(begun.sequence)
    const applier = new Applier(
      options,
      deps,
      await catchUp(options, { ...deps, feed: feed.log }, signal, limits),
    )
    while (applier.position() < next && !applier.wasReset())
      applier.apply((await feed.log.read(applier.position(), { maxBytes: 1 })).slice(0, 1))
    position = applier.position()
  }
  return moves
}

test('a store is reset at the block after a feed gap and keeps nothing from before it', async () => {
  const { feed, last } = await feedWithGap()
  const kv = memoryKeyValue()
  const moves = await runReplica(feed, kv)
  const store = openStore(kv, { compress: stored })
  const storeView = store.view()
  assert.deepEqual(storeView.heads.head, refOf(last.block.header))
  assert.deepEqual(
    [storeView.chainFrom, storeView.historyFrom, storeView.catchingUpTo, storeView.hashAt(302)],
    [501, 500, undefined, undefined],
  )
  assert.equal(storeView.hashAt(500), createChainBuilder({ number: 500 }).genesis.header.hash)
  assert.equal(store.identity()?.genesisHash, feed.chain.genesis.header.hash, 'it is the same store')
  assert.deepEqual(
    moves.map(({ change }) => (change === 'cut' ? 'cut' : change.added.map(({ number }) => number))),
    [[301], [302], [303], [304], 'cut', [501], [502], [503]],
  )
})

test('a reset keeps the blocks that a reorg removed during the gap, without their state', async () => {
  const { feed, old } = await feedWithGap(undefined, new Uint8Array(256 * 32))
  const kv = memoryKeyValue()
  await runReplica(feed, kv)
  const storeView = openStore(kv, { compress: stored }).view()
  const reads = { storeView, cache: createResultCache(0, createMeterRegistry()), pace: unpaced }
  const seen = old.slice(0, 4).map(({ block: { header } }) => {
    const branch = branchTo(header.hash, storeView.heads.head, reads)?.storeView
    return branch && [branch.header(header.number)?.hash === header.hash, branch.historyFrom > header.number]
  })
  assert.deepEqual(seen, [undefined, [true, true], [true, true], [true, true]], 'block 301 is finalized')
})

test('a replica killed between any two transactions of a reset resumes with the old store or the new one', async () => {
  const { feed } = await feedWithGap()
  for (const limits of [NEVER, ALWAYS]) {
    const whole = memoryKeyValue()
    await runReplica(feed, whole, limits)
    for (let transactions = 1; ; transactions++) {
      const kv = memoryKeyValue()
      const isKilled = await runReplica(feed, killAfter(kv, transactions), limits).then(
        () => false,
        (error) => {
          assert.ok(error instanceof Killed, String(error))
          return true
        },
      )
      if (!isKilled) break
      await runReplica(feed, kv, limits)
      assert.deepEqual(allRows(kv), allRows(whole), `killed after ${transactions} transactions`)
    }
  }
})

test('a store that is far behind applies no block from before the gap', async () => {
  const { feed } = await feedWithGap()
  const moves = await runReplica(feed, memoryKeyValue(), ALWAYS)
  assert.deepEqual(
    moves.flatMap(({ change }) => (change === 'cut' ? [] : change.added.map(({ number }) => number))),
    [501, 502, 503],
  )
})

test('catch-up can be retried after the disk fills up at a gap', async () => {
  const { feed } = await feedWithGap()
  for (const failing of [1, 2]) {
    const kv = memoryKeyValue()
    let writesLeft = Number.POSITIVE_INFINITY
    const write: KeyValue['write'] = (change) => {
      if (--writesLeft === 0) throw new Fault('store/disk-low', 'the disk is full')
      return kv.write(change)
    }
    const store = openStore({ ...kv, write }, { compress: stored })
    const deps = {
      compress: stored,
      log: silent,
      clock: createVirtualClock(),
      store,
      feed: feed.log,
      sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
      metrics: createApplierMetrics(createMeterRegistry()),
    }
    await prepareStore(store, undefined, feed.log, signal)
    writesLeft = failing
    const run = () => catchUp(options, deps, signal, ALWAYS)
    assert.equal(await run().catch(faultCode), 'store/disk-low')
    assert.equal((await run()).heads.head.number, 500)
  }
})
