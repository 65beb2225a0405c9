/** A simulated cluster with production timers, but without blocks or callers (docs/decisions/0099). */
import assert from 'node:assert/strict'
import test from 'node:test'
import { STATUS_TIMEOUT_MS } from '#gateway/head/machine/liveness.ts'
import { toHex } from '#base/lib/bytes.ts'
import { STATUS_INTERVAL_MS } from '#cluster/link/codec/link.ts'
import { sender } from '#sim/client/genesis.ts'
import { defaultOptions } from '#sim/scenario/options.ts'
import { createRunner, createSimulation } from '#sim/scenario/run-seed.ts'
import { sendBatch } from '#sim/user/user.ts'
import { SimProcess } from '#sim/world/process.ts'
import { createWorld } from '#sim/world/world.ts'
import { createDriver } from './runner/in-process.ts'

/** The files whose timers fire in an idle cluster, and how often each may wake one thread in a second. */
const WAKE_UPS_MAX: Readonly<Record<string, number>> = {
  // Heartbeats, and the deadlines that they renew.
  'cluster/control/server/member/driver.ts': 31,
  'gateway/group/gateway-group.ts': 10,
  'gateway/head/feed-view.ts': 2,
  'cluster/link/server.ts': 2,
  'master/heartbeats.ts': 1,
  'master/poll-client.ts': 2,
  'cluster/net/heartbeat.ts': 4,
  // The end of the work that follows each master's heartbeat.
  'replica/sync/follow/follow-feed.ts': 2,
  // Checks that share a wake-up with the heartbeats.
  'gateway/status/health.ts': 2,
  'master/status/report-mismatch.ts': 1,
  'master/profile/settings-tracker.ts': 2,
  'master/profile/tracker.ts': 2,
  'master/status/health.ts': 1,
  'master/prove/local-store.ts': 1,
  'replica/sync/follow/feed-health.ts': 2,
}
const MEASURE_MS = 4_000
/** Allows for a link's round trip, which extends the timeout. A ping queues at a replica behind those of all threads. */
const EVICTION_MS_MAX = STATUS_TIMEOUT_MS.min + 40

async function startIdleCluster(replicas?: number) {
  const world = createWorld(1, 'full')
  const { runUntil } = createRunner(world, createDriver())
  const { cluster, network } = createSimulation(
    { ...defaultOptions, scenario: 'zones', roundTripMs: 0, replicas },
    world,
  )
  const nowMs = () => world.scheduler.nowMs()
  const run = (ms: number) => runUntil(nowMs() + ms)
  cluster.start()
  await run(12_020)
  const evictions = (by = '') =>
    world.trace.lines().filter((line) => line.includes('replica is unresponsive') && line.includes(`${by} `))
      .length
  return { world, cluster, network, nowMs, run, evictions }
}

/** Returns the file outside `src/base/io/` that is calling the clock, and whether it is waiting for a shared tick. */
function findCaller(): { readonly file: string; readonly isTick: boolean } {
  const files = new Error().stack?.match(/(?<=\/src\/)[\w/-]+\.ts|(?<!test)\/sim\/(?!world)/g) ?? []
  const file = files.find((one) => !/^base\/io\/(ticks|pauses)/.test(one)) ?? ''
  return { file, isTick: files[0] === 'base/io/ticks.ts' }
}

test('an idle cluster runs only the listed timers', async () => {
  const { cluster, nowMs, run } = await startIdleCluster()
  const threads = [
    ...cluster.processes.map((process) => process.incarnation()),
    ...cluster.gatewayThreads.flat(),
  ]
  const counters = threads.map((thread) => {
    const times = new Map<string, Set<number>>()
    const count = (file: string) => void times.set(file, (times.get(file) ?? new Set()).add(nowMs()))
    const clock = thread?.clock
    assert.ok(clock)
    const { after, sleep, wallMs } = clock
    // Tasks share the timer of a tick, but each of them reads the wall clock to find it.
    clock.wallMs = () => {
      const { file, isTick } = findCaller()
      if (isTick) count(file)
      return wallMs()
    }
    clock.after = (delayMs, callback) => {
      const { file, isTick } = findCaller()
      return after(delayMs, () => {
        if (!isTick) count(file)
        callback()
      })
    }
    clock.sleep = (delayMs, signal) => {
      const { file } = findCaller()
      return sleep(delayMs, signal).then(() => count(file))
    }
    return times
  })
  await run(MEASURE_MS)
  const rates: Record<string, number> = {}
  for (const [file, { size }] of counters.flatMap((times) => [...times]))
    if (file.endsWith('.ts')) rates[file] = Math.max(rates[file] ?? 0, (1_000 * size) / MEASURE_MS)
  assert.deepEqual(
    Object.entries(rates).filter(([file, rate]) => rate > (WAKE_UPS_MAX[file] ?? 0)),
    [],
  )
  assert.deepEqual(Object.keys(rates).sort(), Object.keys(WAKE_UPS_MAX).sort())
})

test('an idle gateway evicts a paused replica once a slow heartbeat is overdue', async () => {
  const { world, cluster, run, evictions } = await startIdleCluster()
  assert.equal(evictions(), 0)
  for (const [i, { process }] of cluster.replicas.entries()) {
    process.pause()
    await run(EVICTION_MS_MAX + STATUS_INTERVAL_MS.slow - STATUS_INTERVAL_MS.fast)
    assert.equal(evictions(), (i + 1) * cluster.gateways.length * cluster.streams)
    process.resume()
    await run(1_810)
  }
  assert.equal(world.violation(), undefined)
})

test('a request is not blamed for two replicas that froze between slow heartbeats', async () => {
  const { world, cluster, network, nowMs, run } = await startIdleCluster(3)
  const gateway = cluster.gateways[0]?.name ?? ''
  assert.ok(cluster.replicas.length > 2)
  for (const [i, spared] of cluster.replicas.entries()) {
    await run(8_400 - (nowMs() % STATUS_INTERVAL_MS.slow))
    const frozen = cluster.replicas.filter((replica) => replica !== spared)
    for (const { process } of frozen) process.pause()
    let isServed = false
    new SimProcess(`caller-${i}`, world, async (caller) => {
      const query = { kind: 'balance', address: toHex(sender(i)), selector: 'latest' } as const
      await sendBatch(caller, { network, nowMs }, [query], { minBlock: 0, isInBurst: false, gateway })
      isServed = true
      await caller.clock.sleep(60_000)
    }).start()
    await run(2 * EVICTION_MS_MAX)
    assert.ok(isServed, `replica ${i}`)
    for (const { process } of frozen) process.resume()
  }
})

test('one request makes an idle gateway evict all paused replicas within the status timeout', async () => {
  const { world, cluster, network, nowMs, run, evictions } = await startIdleCluster()
  const gateway = cluster.gateways[0]?.name ?? ''
  for (const [i, sinceHeartbeatMs] of [10, 250, 490].entries()) {
    await run(2_500 - (nowMs() % STATUS_INTERVAL_MS.slow) + sinceHeartbeatMs)
    const before = evictions(gateway)
    for (const { process } of cluster.replicas) process.pause()
    new SimProcess(`caller-${i}`, world, async (caller) => {
      const query = { kind: 'balance', address: toHex(sender(i)), selector: 'latest' } as const
      await sendBatch(caller, { network, nowMs }, [query], { minBlock: 0, isInBurst: false, gateway })
      await caller.clock.sleep(60_000)
    }).start()
    await run(EVICTION_MS_MAX)
    assert.equal(evictions(gateway) - before, cluster.replicas.length * cluster.streams)
    for (const { process } of cluster.replicas) process.resume()
  }
  assert.equal(world.violation(), undefined)
})
