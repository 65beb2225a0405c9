import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Applier } from '#replica/sync/follow/applier.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { Feed, headAt, partsOf, stored } from '#replica/sync/testing/feed.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { pinHead } from '#cluster/snapshot/create/pinned-block.ts'
import { wasReverted } from '#cluster/snapshot/create/reverted-block.ts'

/** Pins block 3. The head then visits a branch from `forkNumber` and returns, and the replica reads all that at once. */
async function afterBriefReorg(forkNumber: number): Promise<boolean> {
  const feed = new Feed()
  await feed.begin()
  const store = openStore(memoryKeyValue(), { compress: stored })
  const applier = new Applier(
    { horizon: { kind: 'all' }, verify: 'digest' },
    {
      store,
      sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
      metrics: createApplierMetrics(createMeterRegistry()),
      compress: stored,
      clock: createVirtualClock(),
      log: silent,
      moved() {},
    },
    await prepareStore(store, feed.chain.genesis, feed.log, new AbortController().signal),
  )
  const advance = (frames: readonly Frame[], finalized?: Frame): Promise<void> =>
    feed.publish(
      'm1',
      ...frames.flatMap((frame) => partsOf(frame)),
      headAt(frames.at(-1) as Frame, finalized),
    )
  const read = async () => applier.apply(await feed.log.read(applier.position(), { maxBytes: 1e6 }))
  const chain = feed.branch(undefined, 'a', 6)
  await advance(chain.slice(0, 3))
  await read()
  const pinned = pinHead(store)
  await advance(feed.branch(chain[forkNumber - 1], 'b', 2))
  await advance(chain.slice(3), chain[3])
  await read()
  assert.equal(
    pinned.read(({ heads }) => heads.finalized.number),
    4,
    'the store has no trace of the reorg',
  )
  return wasReverted(pinned.point, feed.log)
}

test('wasReverted finds a reorg of the pinned block that its replica has skipped, and ignores one above it', async () => {
  assert.deepEqual(await Promise.all([2, 3].map(afterBriefReorg)), [true, false])
})
