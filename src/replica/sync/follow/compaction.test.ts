import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { bigintTo } from '#base/lib/bytes.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { estimateRows } from '#store/progress/commit-size.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { withView } from '#store/store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { Compactor } from './compaction.ts'

test('Compactor spreads a merge over blocks that arrive quickly, and finishes it when idle', () => {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  let nowMs = 0
  const clock = { ...createVirtualClock(), nowMs: () => nowMs }
  const compactor = new Compactor(
    { kind: 'all' },
    {
      store,
      clock,
      metrics: createApplierMetrics(createMeterRegistry()),
      sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
    },
  )
  const taskAfter = (ms: number) => {
    nowMs += ms
    while (compactor.waitMs() === 0 && compactor.step(store.commit));
    return withView(store, ({ nextMaintenanceTask }) => nextMaintenanceTask())
  }
  const merging: number[] = []
  for (let number = 1; number <= 47; number++) {
    const value = bigintTo(BigInt(number), 32)
    const frame = chain.next({
      slots: Array.from({ length: 150 }, (_, i) => ({ address: makeAddress(i), key: value, value })),
    })
    store.commit((writer) => writer.apply(frame))
    compactor.written(1, estimateRows(frame))
    if (taskAfter(250) === 'merge') merging.push(number)
  }
  assert.deepEqual(merging, [31, 32, 33, 47])
  assert.equal(taskAfter(750), undefined)
})
