import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createReportedState } from '#master/testing/reported-state.ts'
import { Maintenance, type MaintenanceParts } from '#master/maintenance/maintenance.ts'
import { handleReadyRequest } from '#master/maintenance/maintenance-endpoint.ts'
import { createMasterConditions, createMasterMetrics } from '#master/metrics.ts'
import { HealthChecks, type HealthParts } from './health.ts'

/** Creates a serving master whose node and feed the test controls. */
function master(blockTimeMs?: number) {
  const clock = createVirtualClock()
  const stop = new AbortController()
  const lines: string[] = []
  const write = (message: string): void => void lines.push(message)
  const metrics = createMasterMetrics(createMeterRegistry())
  const log = { ...silent, warn: write, info: write }
  const seen = { client: 100, cluster: 100, connected: true, isReceiving: true, silentMs: 0 }
  const conditions = createMasterConditions({ log, metrics })
  const reported = createReportedState(conditions)
  reported.setPhase('serving')
  const parts = {
    options: { heartbeatMs: 500 },
    deps: {
      clock,
      log,
      metrics,
      client: {
        connected: () => seen.connected,
        disconnectReason: () => 'rejected',
        silentMs: () => seen.silentMs,
      },
    },
    conditions,
    reported,
    clusterHead: () => seen.cluster,
    blockTime: { ms: () => blockTimeMs },
    nodeHead: { latest: {}, number: () => seen.client },
  } as unknown as HealthParts & MaintenanceParts
  const health = new HealthChecks(parts)
  void health.run(stop.signal)
  const maintenance = new Maintenance(parts)
  const ready = (): string => {
    const response = handleReadyRequest(maintenance)
    return `${response.status} ${response.body as string}`
  }
  const pass = async (ms: number): Promise<void> => {
    for (let at = 0; at < ms; at += 500) {
      if (seen.silentMs > 0) seen.silentMs += 500
      if (seen.isReceiving) health.onRecord()
      await clock.advance(500)
    }
  }
  return { reported, conditions, clock, seen, lines, ready, pass, end: () => stop.abort() }
}

test('/ready is 503 while the node lags or is unreachable, and each change is logged once', async () => {
  const { seen, lines, ready, pass, end } = master()
  await pass(2_000)
  assert.equal(ready(), '200 ready')
  seen.cluster = 120
  await pass(1_000)
  assert.equal(ready(), '200 ready', 'for a moment any node is behind')
  await pass(20_000)
  assert.match(ready(), /^503 the node is behind .*\(master\/client-behind\)/)
  seen.client = 118
  await pass(1_000)
  assert.equal(ready(), '200 ready')
  seen.connected = false
  await pass(20_000)
  assert.match(ready(), /^503 the node is unreachable/)
  seen.connected = true
  await pass(1_000)
  assert.equal(lines.length, 4)
  end()
})

test('HealthChecks reports a rewound node as behind after its master has stopped serving', async () => {
  const { reported, conditions, seen, pass, end } = master()
  seen.client = 80
  await pass(20_000)
  reported.setPhase('syncing')
  await pass(2_000)
  assert.deepEqual(conditions.all(), ['master/client-behind'])
  end()
})

test('HealthChecks tolerates two seconds of lag on a fast chain', async () => {
  const { conditions, seen, pass, end } = master(200)
  seen.client = 90
  await pass(20_000)
  assert.deepEqual(conditions.all(), [])
  seen.client = 89
  await pass(20_000)
  assert.deepEqual(conditions.all(), ['master/client-behind'])
  end()
})

test('HealthChecks reports a silent feed if no heartbeat is read back, and /ready stays 200', async () => {
  const { conditions, seen, lines, ready, pass, end } = master()
  await pass(2_000)
  seen.isReceiving = false
  await pass(20_000)
  assert.deepEqual(lines, ['the feed is connected, but delivers no records'])
  assert.equal(ready(), '200 ready')
  conditions.set('feed/unreachable', true)
  await pass(20_000)
  assert.deepEqual(conditions.all(), ['feed/unreachable'])
  assert.equal(lines.length, 2, 'the end of the silence is not logged as a recovery')
  end()
})

test('HealthChecks reports a node that stops responding as unreachable, never as behind', async () => {
  const { seen, lines, ready, pass, end } = master()
  await pass(2_000)
  Object.assign(seen, { silentMs: 1, cluster: 120 })
  await pass(4_000)
  assert.match(ready(), /^503 the node is unreachable/)
  await pass(20_000)
  Object.assign(seen, { silentMs: 0, client: 120 })
  await pass(1_000)
  assert.deepEqual(lines, ['the node is unreachable', 'the node is reachable again'])
  end()
})

test('HealthChecks does not count a pause of its own process against the feed or the node', async () => {
  const { clock, seen, lines, pass, end } = master()
  await pass(2_000)
  Object.assign(seen, { isReceiving: false, cluster: 120 })
  clock.pause(60_000)
  await pass(1_000)
  assert.deepEqual(lines, [])
  await pass(20_000)
  assert.equal(lines.length, 2)
  end()
})
