import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from './logger.ts'
import type { MemoryUse } from './memory.ts'
import { startMemoryGuard } from './memory-guard.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope } from '#base/lib/scope.ts'
import { createVirtualClock } from './testing/virtual-clock.ts'

const MB = 1_000_000

async function guarded(...limits: number[]) {
  const clock = createVirtualClock()
  const scope = openScope('test')
  const meter = createMeterRegistry()
  const uses = limits.map((limitBytes): { -readonly [K in keyof MemoryUse]: MemoryUse[K] } => ({
    source: 'cgroup v2',
    usedBytes: 0,
    limitBytes,
  }))
  const seen = { reclaimed: 0, shrunk: 0, changes: [] as boolean[], lines: [] as string[] }
  const log = {
    ...silent,
    warn: (line: string) => seen.lines.push(line),
    info: (line: string) => seen.lines.push(line),
  }
  const guard = startMemoryGuard(
    {
      memory: { read: () => uses, reclaim: () => seen.reclaimed++ },
      clock,
      log,
      meter,
      shrink: () => seen.shrunk++,
      changed: (short) => seen.changes.push(short),
    },
    scope,
  )
  const use = async (bytes: number, at = 0, ms = 100): Promise<boolean> => {
    const one = uses[at] ?? assert.fail('the limit exists')
    one.usedBytes = bytes
    await clock.advance(ms)
    return guard.isLowOnMemory()
  }
  return { guard, use, seen, meter, close: () => scope.close() }
}

test('the guard reports low memory below 15 % free and recovers at 22.5 %', async () => {
  const { use, seen, close } = await guarded(100 * MB)
  const steps = [84, 86, 84, 79, 77, 84, 86]
  const short: boolean[] = []
  for (const step of steps) short.push(await use(step * MB))
  assert.deepEqual(short, [false, true, true, true, false, false, true])
  assert.deepEqual(seen.changes, [true, false, true])
  await close()
})

test('isLowOnMemory samples memory early once callers have announced 4 MiB', async () => {
  const { guard, use, close } = await guarded(100 * MB)
  assert.equal(await use(90 * MB, 0, 0), false)
  assert.deepEqual([guard.isLowOnMemory(3 * MB), guard.isLowOnMemory(3 * MB)], [false, true])
  await close()
})

test('the guard caps the reserve of a large limit at 512 MiB', async () => {
  const { use, close } = await guarded(24_000 * MB)
  assert.equal(await use(23_400 * MB), false)
  assert.equal(await use(23_500 * MB), true)
  await close()
})

test('the guard reports low memory when any one limit is nearly reached', async () => {
  const { use, close } = await guarded(24_000 * MB, 100 * MB)
  assert.equal(await use(90 * MB, 1), true)
  assert.equal(await use(10 * MB, 1), false)
  await close()
})

test('the guard drops caches and collects garbage once a second while memory is low', async () => {
  const { use, seen, close } = await guarded(100 * MB)
  await use(95 * MB)
  assert.deepEqual([seen.shrunk, seen.reclaimed], [1, 1])
  await use(95 * MB, 0, 3_000)
  assert.deepEqual([seen.shrunk, seen.reclaimed], [4, 4])
  await use(1 * MB, 0, 5_000)
  assert.deepEqual([seen.shrunk, seen.reclaimed], [4, 4])
  await close()
})

test('the guard counts every shortage but rate-limits the log lines', async () => {
  const { use, seen, meter, close } = await guarded(100 * MB)
  for (let i = 0; i < 20; i++) {
    await use(95 * MB)
    await use(1 * MB)
  }
  assert.match(meter.render(), /drover_memory_pressure_events_total 20\n/)
  assert.match(meter.render(), /drover_memory_pressure 0\n/)
  assert.match(meter.render(), /drover_memory_used_bytes\{source="cgroup v2"\} 1000000\n/)
  assert.deepEqual(
    seen.lines.map((line) => line.split(':')[0]),
    ['memory is low', 'memory has recovered'],
  )
  await close()
})

test('without requests, the guard samples less often the more memory is free', async () => {
  for (const [limitMB, intervalMs] of [
    [1_000, 100],
    [2_000, 500],
    [8_000, 1_000],
  ] as const) {
    await using scope = openScope('test')
    const clock = createVirtualClock()
    let reads = -1
    const read = (): MemoryUse[] => (reads++, [{ source: 'system', usedBytes: 0, limitBytes: limitMB * MB }])
    startMemoryGuard(
      { memory: { read, reclaim() {} }, clock, log: silent, meter: createMeterRegistry() },
      scope,
    )
    await clock.advance(2_000)
    assert.equal(reads, 2_000 / intervalMs)
  }
})
