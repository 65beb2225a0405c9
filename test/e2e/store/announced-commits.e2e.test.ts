/**
 * Runs the production applier and an RPC thread's views in two threads, and checks that a commit that one
 * thread has served is never missed by another.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import '#test/support/wasm.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Applier } from '#replica/sync/follow/applier.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { Feed, headAt, partsOf } from '#replica/sync/testing/feed.ts'
import { openStore } from '#store/open-store.ts'
import type { Store } from '#store/store.ts'
import { stored } from '#store/testing/stored.ts'

const BLOCKS = 20
/**
 * A pause before and after each commit, so that other threads can run between the commit and the update of
 * the shared status.
 */
const PAUSE_MS = 5

const directory = mkdtempSync(join(tmpdir(), 'drover-announced-'))
after(() => rmSync(directory, { recursive: true }))

test('shared views never show an older commit than another thread has already served', async () => {
  const path = join(directory, 'store')
  const kv = openLmdb({ path, mode: 'writer', durable: false })
  const buffer = new SharedArrayBuffer(SHARED_STATUS_BYTES)
  const cells = new Int32Array(new SharedArrayBuffer(12))
  const real = openStore(kv, { compress: stored })
  const pause = (): void => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PAUSE_MS)
  const store: Store = {
    ...real,
    commit(change) {
      pause()
      const sequence = real.commit(change)
      Atomics.store(cells, 2, sequence)
      pause()
      return sequence
    },
  }
  const feed = new Feed()
  await feed.begin()
  const startingPoint = await prepareStore(store, feed.chain.genesis, feed.log, new AbortController().signal)
  const sharedStatus = createSharedStatus(buffer)
  sharedStatus.setSequence(startingPoint.sequence)
  const applier = new Applier(
    { horizon: { kind: 'blocks', blocks: 128 }, verify: 'digest' },
    {
      store,
      sharedStatus,
      compress: stored,
      clock: createVirtualClock(),
      log: silent,
      moved: () => {},
      metrics: createApplierMetrics(createMeterRegistry()),
    },
    startingPoint,
  )
  const workerData = { path, sharedStatus: buffer, cells }
  const worker = new Worker(new URL('./sharing-thread.ts', import.meta.url), { workerData })
  const ended = once(worker, 'exit')
  let failure: unknown
  worker.once('error', (error) => (failure = error))
  for (const frame of feed.branch(undefined, '', BLOCKS)) {
    await feed.publish('m1', ...partsOf(frame), headAt(frame))
    const seen = Atomics.load(cells, 1)
    applier.apply(await feed.log.read(applier.position(), { maxBytes: 1e9 }))
    while (failure === undefined && Atomics.load(cells, 1) === seen) await sleep(1)
  }
  Atomics.store(cells, 0, 1)
  await ended
  assert.equal(failure, undefined)
  assert.ok(Atomics.load(cells, 1) >= BLOCKS)
  await kv.close()
})
