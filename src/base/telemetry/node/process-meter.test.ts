import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import test, { type TestContext } from 'node:test'
import { Worker } from 'node:worker_threads'
import { openScope } from '#base/lib/scope.ts'
import type { Clock } from '#base/io/clock.ts'
import { silent } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createProcessMeter, createThreadMeter } from './process-meter.ts'

/** With the virtual clock, a scrape waits for every thread however slow the machine is. */
function setUp(t: TestContext, clock: Clock = createVirtualClock()) {
  const scope = openScope('process')
  t.after(() => scope.close())
  const meter = createProcessMeter({ clock, log: silent, scope })
  const connect = () => {
    const threadScope = openScope('thread')
    scope.defer(() => threadScope.close())
    const own = createThreadMeter(meter.connectThread(), 'rpc', threadScope)
    return {
      calls: own.counter('calls_total', 'Calls.', { method: ['eth_call', 'a "quoted" \\ name'] }),
      head: own.gauge('head_block', 'Head.'),
      connections: own.additiveGauge('connections', 'Connections.'),
      duration: own.histogram('duration_seconds', 'Duration.', [1, 2]),
      scrape: async () => own.render(),
      stop: () => threadScope.close(),
    }
  }
  return { meter, connect }
}

const CALL = { method: 'eth_call' } as const
const valueIn = (text: string, series: string): number =>
  Number(
    text
      .split('\n')
      .find((line) => line.startsWith(`${series} `))
      ?.slice(series.length),
  )

test('the first scrape loads the library, and reports the standard series since process start', async (t) => {
  const isLoaded = (): boolean =>
    Object.keys(createRequire(import.meta.url).cache).some((path) => path.includes('@prometheus-io'))
  const { meter } = setUp(t)
  assert.equal(isLoaded(), false)
  const { user, system } = process.cpuUsage()
  const text = await meter.render()
  assert.equal(isLoaded(), true)
  assert.ok(valueIn(text, 'process_cpu_seconds_total') >= (user + system) / 1e6)
  for (const name of [
    'process_resident_memory_bytes',
    'process_start_time_seconds',
    'nodejs_heap_size_used_bytes',
  ])
    assert.ok(valueIn(text, name) > 0, name)
})

test('a scrape through any thread aggregates the current values of all threads', async (t) => {
  const { meter, connect } = setUp(t)
  const a = connect()
  const b = connect()
  a.calls.add(2, CALL)
  b.calls.add(3, CALL)
  b.calls.add(1, { method: 'a "quoted" \\ name' })
  a.head.set(4)
  b.head.set(1)
  a.connections.set(4)
  b.connections.set(1)
  a.duration.observe(0.5)
  b.duration.observe(1.5)
  const expected = [
    '# HELP calls_total Calls.',
    '# TYPE calls_total counter',
    'calls_total{method="eth_call"} 5',
    'calls_total{method="a \\"quoted\\" \\\\ name"} 1',
    '',
    '# HELP head_block Head.',
    '# TYPE head_block gauge',
    'head_block 4',
    '',
    '# HELP connections Connections.',
    '# TYPE connections gauge',
    'connections 5',
    '',
    '# HELP duration_seconds Duration.',
    '# TYPE duration_seconds histogram',
    'duration_seconds_bucket{le="1"} 1',
    'duration_seconds_bucket{le="2"} 2',
    'duration_seconds_bucket{le="+Inf"} 2',
    'duration_seconds_sum 2',
    'duration_seconds_count 2',
  ].join('\n')
  for (const text of await Promise.all([a.scrape(), a.scrape(), b.scrape(), meter.render()])) {
    assert.ok(text.includes(expected), text)
    assert.ok(valueIn(text, 'drover_thread_heap_used_bytes{thread="rpc"}') > 0)
  }
  assert.deepEqual([meter.threadTotal('calls_total'), meter.threadTotal('unknown')], [6, undefined])
})

test('a thread that stops reports its final counts, and its gauges disappear', async (t) => {
  const { connect } = setUp(t)
  const old = connect()
  const successor = connect()
  old.calls.add(5, CALL)
  old.head.set(9)
  await old.stop()
  successor.calls.add(1, CALL)
  successor.head.set(2)
  await successor.scrape() // by its end, the main thread has seen the old port close
  const text = await successor.scrape()
  assert.deepEqual([valueIn(text, 'calls_total{method="eth_call"}'), valueIn(text, 'head_block')], [6, 2])
})

/** Counts seven calls, and blocks its event loop when it receives a message. */
const BLOCKING_WORKER = `
  const { parentPort, workerData: { port, meterUrl, scopeUrl } } = require('node:worker_threads')
  Promise.all([import(meterUrl), import(scopeUrl)]).then(([{ createThreadMeter }, { openScope }]) => {
    createThreadMeter(port, 'compute', openScope('worker')).counter('calls_total', 'Calls.').add(7)
    parentPort.on('message', () => {
      parentPort.postMessage('blocking')
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
    })
  })`

test('values are collected without a scrape, and survive a thread that blocks and is killed', async (t) => {
  const clock = createClock()
  const { meter } = setUp(t, clock)
  const port = meter.connectThread()
  const meterUrl = import.meta.resolve('./process-meter.ts')
  const scopeUrl = import.meta.resolve('#base/lib/scope.ts')
  const worker = new Worker(BLOCKING_WORKER, {
    eval: true,
    workerData: { port, meterUrl, scopeUrl },
    transferList: [port],
  })
  t.after(() => worker.terminate())
  while (meter.threadTotal('calls_total') === undefined) await clock.sleep(20, t.signal)

  worker.postMessage('block')
  await once(worker, 'message')
  assert.equal(valueIn(await meter.render(), 'calls_total'), 7)

  await worker.terminate()
  while (meter.threadTotal('drover_thread_heap_used_bytes') !== undefined) await clock.sleep(20, t.signal)
  assert.equal(valueIn(await meter.render(), 'calls_total'), 7)
})
