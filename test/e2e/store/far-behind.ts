/**
 * Fixtures for catch-up tests: a feed of 120 finalized blocks that is identical in every process, and a
 * replica on LMDB that applies a few blocks per batch.
 */
import '#test/support/wasm.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Applier } from '#replica/sync/follow/applier.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { catchUp } from '#replica/sync/follow/catch-up.ts'
import type { StartReader } from '#replica/sync/read-ahead/prepared-frame.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { Feed, headAt, partsOf } from '#replica/sync/testing/feed.ts'
import { openStore } from '#store/open-store.ts'
import { stored } from '#store/testing/stored.ts'

const BLOCKS = 120
const HORIZON_BLOCKS = 16

export async function farFeed(): Promise<Feed> {
  const feed = new Feed()
  await feed.begin()
  for (const frame of feed.branch(undefined, '', BLOCKS))
    await feed.publish('m1', ...partsOf(frame), headAt(frame, frame))
  return feed
}

interface SyncDeps {
  readonly startReader?: StartReader
  readonly log?: Logger
  readonly compress?: Compressor
}

/**
 * Syncs a store to the end of the feed and compacts it. Returns the number of blocks that were applied in
 * bulk.
 */
export async function syncToEnd(
  feed: Pick<Feed, 'log' | 'chain'>,
  kv: KeyValue,
  batchBlocks: number | 'one by one',
  { startReader, log = silent, compress = stored }: SyncDeps = {},
): Promise<number> {
  const { signal } = new AbortController()
  const options = {
    horizon: { kind: 'blocks', blocks: HORIZON_BLOCKS },
    verify: 'digest',
  } as const
  const store = openStore(kv, { compress })
  const deps = {
    store,
    compress,
    clock: createVirtualClock(),
    log,
    moved: () => {},
    sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
    metrics: createApplierMetrics(createMeterRegistry()),
  }
  let startingPoint = await prepareStore(store, feed.chain.genesis, feed.log, signal)
  const before = startingPoint.heads.head.number
  if (batchBlocks !== 'one by one')
    startingPoint = await catchUp(options, { ...deps, feed: feed.log, startReader }, signal, {
      batchBlocks,
      blocksMin: 1,
    })
  const taken = startingPoint.heads.head.number - before
  const applier = new Applier(options, deps, startingPoint)
  const { next } = await feed.log.bounds()
  while (applier.position() < next)
    applier.apply((await feed.log.read(applier.position(), { maxBytes: 1 })).slice(0, 1))
  while (applier.compact());
  return taken
}
