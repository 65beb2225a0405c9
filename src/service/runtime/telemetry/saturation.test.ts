import assert from 'node:assert/strict'
import { performance } from 'node:perf_hooks'
import test, { type TestContext } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { THREAD_BUSY_SECONDS } from '#base/telemetry/metrics/thread-collector.ts'
import { createProcessMeter, type ThreadKind } from '#base/telemetry/node/process-meter.ts'
import { exportSaturation } from './saturation.ts'

/** A replica with two RPC threads and up to four compute threads. */
function setUp(t: TestContext, mainShare = 0) {
  const clock = createVirtualClock()
  const scope = openScope('replica')
  t.after(() => scope.close())
  t.mock.method(performance, 'eventLoopUtilization', () => ({ active: mainShare * clock.nowMs() }))
  const meter = createProcessMeter({ clock, log: silent, scope })
  exportSaturation('replica', { rpc: 2, compute: 4 }, { clock, meter, scope })

  const addThread = (thread: ThreadKind, share: number) => {
    const own = createMeterRegistry()
    const busy = own.counter(THREAD_BUSY_SECONDS, 'Busy.', { thread: [thread] })
    const state = { share, isBlocked: false, exit: () => collected.remove() }
    let countedMs = clock.nowMs()
    const collected = meter.collect(() => {
      if (state.isBlocked) return
      busy.add((state.share * (clock.nowMs() - countedMs)) / 1_000, { thread })
      countedMs = clock.nowMs()
      collected.receive(own.snapshot())
    })
    return state
  }
  const percentAfter = async (seconds: number): Promise<number> => {
    await clock.advance(seconds * 1_000)
    const gauge = meter.snapshot().find(({ name }) => name === 'drover_replica_saturation_ratio')
    return Math.round(100 * (gauge?.series[0]?.value ?? Number.NaN))
  }
  return { addThread, percentAfter }
}

test('saturation is that of the busiest pool, and falls within 10 s after the load', async (t) => {
  const { addThread, percentAfter } = setUp(t)
  const rpc = [addThread('rpc', 0.9), addThread('rpc', 0.7)]
  addThread('compute', 0.4)
  assert.equal(await percentAfter(60), 80)

  for (const thread of rpc) thread.share = 0
  assert.equal(await percentAfter(5), 40)
  assert.equal(await percentAfter(5), 10, 'compute threads that have not started are idle')
})

test('saturation includes the main thread, but not the threads that catch up', async (t) => {
  const { addThread, percentAfter } = setUp(t, 0.3)
  addThread('applier', 1)
  addThread('state_sync', 1)
  assert.equal(await percentAfter(20), 30)
})

test('a thread that is too busy to report counts as busy until it exits', async (t) => {
  const { addThread, percentAfter } = setUp(t)
  const threads = Array.from({ length: 4 }, () => addThread('compute', 0))
  assert.equal(await percentAfter(20), 0)

  for (const thread of threads) thread.isBlocked = true
  assert.equal(await percentAfter(12), 100)

  threads[0]?.exit()
  assert.equal(await percentAfter(1), 75)
})

test('a short burst after the start does not count as saturation', async (t) => {
  const { addThread, percentAfter } = setUp(t)
  addThread('rpc', 1)
  addThread('rpc', 1)
  assert.equal(await percentAfter(3), 20)
})
