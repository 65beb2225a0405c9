import assert from 'node:assert/strict'
import { test } from 'node:test'
import { openScope } from '#base/lib/scope.ts'
import { createVirtualClock } from './testing/virtual-clock.ts'
import { MEMORY_SOURCES } from './memory.ts'
import { freeBytes } from './memory-guard.ts'
import { flushUnderPressure } from './writeback.ts'

const MIB = 2 ** 20

for (const source of MEMORY_SOURCES)
  test(`flushUnderPressure flushes only as often as a limit from ${source} requires`, async () => {
    await using scope = openScope('test')
    const clock = createVirtualClock()
    const countsFiles = source === 'cgroup v1' || source === 'cgroup v2'
    let dirtyBytes = 0
    let flushes = 0
    const memory = { read: () => [{ source, limitBytes: 1_024 * MIB, usedBytes: 400 * MIB + dirtyBytes }] }
    const flush = async (): Promise<void> => {
      dirtyBytes = 0
      flushes++
    }
    scope.spawn('flush', (signal) => flushUnderPressure(flush, { memory, clock }, signal))
    for (let block = 0; block < 60; block++) {
      dirtyBytes += 16 * MIB
      if (countsFiles) assert.ok(freeBytes(memory.read()) > 0)
      await clock.advance(500)
    }
    assert.equal(flushes, countsFiles ? 2 : 0)
  })
