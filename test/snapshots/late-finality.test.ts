import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/core.ts'
import { type Frame, refOf } from '#chain/block/frame.ts'
import { silent } from '#ports/logger.ts'
import { createMeterRegistry } from '#ports/meter/meter-registry.ts'
import { createVirtualClock } from '#ports/testing/virtual-clock.ts'
import { Applier } from '#roles/applying/apply/applier.ts'
import { standingIn, startingPointOf } from '#roles/applying/apply/starting-point.ts'
import { createApplierMetrics } from '#roles/applying/metrics.ts'
import { Feed, headAt, partsOf, stored } from '#roles/applying/testing/feed.ts'
import { stillOfHead } from '#roles/snapshots/take/still.ts'
import { decodeJoinPoint, encodeJoinPoint } from '#state/base/join-point.ts'
import { openStore } from '#state/open-store.ts'
import { BOARD_BYTES, createBoard } from '#state/progress/board.ts'
import { inSnapshot, type Store } from '#state/store.ts'
import { memoryKeyValue } from '#state/testing/memory-key-value.ts'

async function follow(store: Store, { log }: Feed): Promise<void> {
  const applier = new Applier(
    { horizon: { kind: 'blocks', blocks: 4 }, verify: 'digest', prove: 'receipts' },
    {
      ...{ store, compress: stored, log: silent, clock: createVirtualClock(), moved: () => {} },
      board: createBoard(new SharedArrayBuffer(BOARD_BYTES)),
      metrics: createApplierMetrics(createMeterRegistry()),
    },
    standingIn(store),
  )
  const { next } = await log.bounds()
  while (applier.position() < next) applier.take(await log.read(applier.position(), { maxBytes: 1e9 }))
}

test('a store that begins 2,100 blocks above the finalized one follows the marks like its source', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = Array.from({ length: 2_100 }, () => feed.chain.next({}))
  const [final, head] = [frames[9] as Frame, frames.at(-1) as Frame]
  await feed.say('m1', ...frames.flatMap((frame) => partsOf(frame)), headAt(head, frames[0]))
  const source = openStore(memoryKeyValue(), { compress: stored })
  await startingPointOf(source, feed.chain.genesis, feed.log, new AbortController().signal)
  await follow(source, feed)
  const point = decodeJoinPoint(encodeJoinPoint(stillOfHead(source).point))
  const joined = openStore(memoryKeyValue(), { compress: stored })
  joined.initialise(point.identity, point)
  await feed.say('m1', headAt(head, final))
  for (const store of [source, joined]) {
    await follow(store, feed)
    assert.deepEqual(
      inSnapshot(store, ({ heads }) => heads.finalized),
      refOf(final.block.header),
    )
  }
})
