import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Applier } from '#replica/sync/follow/applier.ts'
import { readStartingPoint, prepareStore } from '#replica/sync/follow/starting-point.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { Feed, headAt, partsOf, stored } from '#replica/sync/testing/feed.ts'
import { pinHead } from '#cluster/snapshot/create/pinned-block.ts'
import { decodeJoinPoint, encodeJoinPoint } from '#store/base-state/join-point.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { withView, type Store } from '#store/store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'

async function follow(store: Store, { log }: Feed): Promise<void> {
  const applier = new Applier(
    { horizon: { kind: 'blocks', blocks: 4 }, verify: 'digest' },
    {
      store,
      compress: stored,
      log: silent,
      clock: createVirtualClock(),
      moved: () => {},
      sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
      metrics: createApplierMetrics(createMeterRegistry()),
    },
    readStartingPoint(store),
  )
  const { next } = await log.bounds()
  while (applier.position() < next) applier.apply(await log.read(applier.position(), { maxBytes: 1e9 }))
}

test('a store restored 2,100 blocks above the finalized head tracks finality like its source', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = Array.from({ length: 2_100 }, () => feed.chain.next({}))
  const final = frames[9] as Frame
  const head = frames.at(-1) as Frame
  await feed.publish('m1', ...frames.flatMap((frame) => partsOf(frame)), headAt(head, frames[0]))
  const source = openStore(memoryKeyValue(), { compress: stored })
  await prepareStore(source, feed.chain.genesis, feed.log, new AbortController().signal)
  await follow(source, feed)
  const point = decodeJoinPoint(encodeJoinPoint(pinHead(source).point))
  const joined = openStore(memoryKeyValue(), { compress: stored })
  joined.initialise(point.identity, point)
  await feed.publish('m1', headAt(head, final))
  for (const store of [source, joined]) {
    await follow(store, feed)
    assert.deepEqual(
      withView(store, ({ heads }) => heads.finalized),
      refOf(final.block.header),
    )
  }
})
