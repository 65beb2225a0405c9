import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMeterRegistry, samplesOf } from './meter-registry.ts'
import { SNAPSHOT_TIMEOUT_MS, ThreadCollector } from './thread-collector.ts'

function setUp() {
  const clock = createVirtualClock()
  const collector = new ThreadCollector(clock)
  const addThread = () => {
    const meter = createMeterRegistry()
    const state = { isBusy: false, requests: 0 }
    const respond = (): void => handle.receive(meter.snapshot())
    const handle = collector.add(() => {
      state.requests++
      if (!state.isBusy) respond()
    })
    return {
      meter,
      calls: meter.counter('calls_total', 'Calls.'),
      state,
      respond,
      exit: () => handle.remove(),
    }
  }
  const total = (name: string): number =>
    collector
      .snapshots()
      .flat()
      .flatMap(samplesOf)
      .reduce((sum, { metricName, value }) => sum + (metricName === name ? value : 0), 0)
  return { clock, collector, addThread, total }
}

test('ThreadCollector waits once for a busy thread, and then uses its previous snapshot', async () => {
  const { clock, collector, addThread, total } = setUp()
  const idle = addThread()
  const busy = addThread()
  busy.calls.add(10)
  await collector.refresh()

  busy.state.isBusy = true
  busy.calls.add(100)
  const first = collector.refresh()
  await clock.advance(SNAPSHOT_TIMEOUT_MS)
  await first
  idle.calls.add(1)
  await collector.refresh() // resolves although the clock does not advance
  assert.equal(total('calls_total'), 11)
  assert.equal(busy.state.requests, 2, 'requests to a busy thread do not pile up')

  busy.state.isBusy = false
  busy.respond()
  busy.calls.add(1_000)
  await collector.refresh()
  assert.equal(total('calls_total'), 1_111)
})

test('ThreadCollector keeps the counters and histograms of an exited thread, but not its gauges', async () => {
  const { collector, addThread, total } = setUp()
  for (const generation of [1, 2, 3]) {
    const thread = addThread()
    thread.calls.add(5)
    thread.meter.histogram('call_seconds', 'Time.', [1]).observe(0.5)
    thread.meter.gauge('open', 'Open.').set(9)
    await collector.refresh()
    assert.equal(total('open'), 9)
    thread.exit()
    assert.deepEqual(['calls_total', 'call_seconds_count', 'call_seconds_sum', 'open'].map(total), [
      5 * generation,
      generation,
      generation / 2,
      0,
    ])
  }
})

test('ThreadCollector stops waiting for a thread that exits', async () => {
  const { collector, addThread } = setUp()
  const thread = addThread()
  thread.state.isBusy = true
  const refreshed = collector.refresh().then(() => 'refreshed')
  thread.exit()
  assert.equal(await refreshed, 'refreshed')
})
