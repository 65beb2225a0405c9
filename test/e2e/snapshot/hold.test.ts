import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, utimesSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { holdReplica, watchHolds } from '#service/snapshot/hold.ts'
import { silent } from '#base/io/logger.ts'
import { openScope } from '#base/lib/scope.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Compactor } from '#replica/sync/follow/compaction.ts'
import { snapshotLimits } from '#cluster/snapshot/limits.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { withView } from '#store/store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import '#test/support/wasm.ts'
import { waitFor } from '#test/support/wait.ts'

test('a replica holds history for a snapshot up to a limit, and releases the hold of a killed command', async () => {
  await using scope = openScope('test')
  const dir = mkdtempSync(join(tmpdir(), 'drover-hold-'))
  scope.defer(() => rmSync(dir, { recursive: true }))
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  store.commit((writer) => {
    for (let i = 0; i < 10; i++) writer.apply(chain.next({}))
    writer.setFinality({ safe: writer.head(), finalized: writer.head(), verified: writer.head() })
  })
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const keptFrom = (): number => {
    const compactor = new Compactor(
      { kind: 'blocks', blocks: 1 },
      {
        store,
        sharedStatus,
        clock: createVirtualClock(),
        metrics: createApplierMetrics(createMeterRegistry()),
      },
    )
    while (compactor.step(store.commit));
    return withView(store, ({ historyFrom }) => historyFrom)
  }
  const until = (isSo: () => boolean) => waitFor(String(isSo), 60_000, () => isSo() || undefined)
  let bytes = 0
  const held = watchHolds(dir, { store: { historyBytes: () => bytes }, sharedStatus, log: silent }, scope)
  await holdReplica(dir, scope)(3)
  await until(() => held() === 'localLayer')
  assert.equal(keptFrom(), 3)
  bytes = snapshotLimits.snapshotHistoryBytesMax.value + 1
  await until(() => keptFrom() === 9)
  await until(() => {
    utimesSync(join(dir, 'snapshot.hold'), 0, 0)
    return held() === undefined
  })
})
