import assert from 'node:assert/strict'
import test from 'node:test'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { RecentLoad } from './recent-load.ts'

test('RecentLoad sums the threads, and covers only the last minute', () => {
  const meters = [createMeterRegistry(), createMeterRegistry()]
  const threads = meters.map((meter) => ({
    calls: meter.counter('drover_replica_calls_total', 'Calls.'),
    lookups: meter.counter('drover_replica_partial_state_calls_total', 'Hits.', { outcome: ['hit', 'miss'] }),
  }))
  const read = () => meters.flatMap((meter) => meter.snapshot())
  const load = new RecentLoad(read)
  let nowMs = 0

  const run = (seconds: number, outcomes: readonly ('hit' | 'miss')[]) => {
    for (let i = 0; i < seconds; i++, nowMs += 1_000) {
      load.tick(nowMs)
      for (const thread of threads)
        for (const outcome of outcomes) {
          thread.calls.add(1)
          thread.lookups.add(1, { outcome })
        }
    }
    const report = load.report(read(), nowMs)
    return [report?.callsPerSecond, report?.hitRatio]
  }

  assert.deepEqual(run(0, []), [undefined, undefined])
  assert.deepEqual(run(3, ['miss']), [2, 0])
  assert.deepEqual(run(67, ['hit', 'hit', 'hit', 'miss']), [8, 0.75])
  assert.deepEqual(run(30, []), [4, 0.75])
  assert.deepEqual(run(30, []), [0, undefined])
})
