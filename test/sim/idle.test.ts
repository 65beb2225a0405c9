/** A simulated cluster with production timers, but without blocks or callers. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { STATUS_TIMEOUT_MS } from '#gateway/head/machine/liveness.ts'
import { defaultOptions } from '#sim/scenario/options.ts'
import { createRunner, createSimulation } from '#sim/scenario/run-seed.ts'
import { createWorld } from '#sim/world/world.ts'
import { createDriver } from './runner/in-process.ts'

/** Timers and deliveries of all processes. One more loop of 100 ms in each replica or gateway exceeds it. */
const EVENTS_PER_SECOND_MAX = 1_210
/** Allows for the network's delay, which also extends the timeout. */
const EVICTION_MS_MAX = STATUS_TIMEOUT_MS.min + 20

test('an idle cluster fires a bounded number of timers, and still evicts a paused replica in time', async (t) => {
  const world = createWorld(1, 'full')
  const { runUntil } = createRunner(world, createDriver())
  const { scheduler } = world
  const { cluster } = createSimulation({ ...defaultOptions, scenario: 'zones', roundTripMs: 0 }, world)
  const run = (ms: number) => runUntil(scheduler.nowMs() + ms)
  const evictions = () =>
    world.trace.lines().filter((line) => line.includes('replica is unresponsive')).length
  cluster.start()
  await run(12_000)
  const before = scheduler.turns()
  await run(4_000)
  const events = (scheduler.turns() - before) / 4
  t.diagnostic(`${events} events a second`)
  assert.ok(events <= EVENTS_PER_SECOND_MAX)
  assert.equal(evictions(), 0)
  for (const [i, { process }] of cluster.replicas.entries()) {
    process.pause()
    await run(EVICTION_MS_MAX)
    assert.equal(evictions(), (i + 1) * cluster.gateways.length * cluster.streams)
    process.resume()
    await run(310)
  }
  assert.equal(world.violation(), undefined)
})
