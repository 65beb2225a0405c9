/**
 * Tests the feed host's log after a power loss during a trim: the remaining log must have no gap, and must
 * contain every record that should have been retained.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openSegmentedLog, type SegmentedLog } from '#base/io/record-log/segmented-log.ts'
import { pump } from '#sim/testing/pump.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SimProcess } from '#sim/world/process.ts'
import { createWorld } from '#sim/world/world.ts'
import { checksum } from '#base/lib/crc32c.ts'
import { createSimDisk } from './disk.ts'

const RECORDS = 40
/** More steps than a trim needs to remove every segment and sync after each. */
const STEPS_MAX = 24

test('after a power loss during a trim, the log has no gap and starts no later than requested', async () => {
  await fc.assert(
    fc.property(
      fc.nat(),
      fc.integer({ min: 1, max: RECORDS }),
      fc.nat({ max: STEPS_MAX }),
      async (seed, before, steps) => {
        const world = createWorld(seed, 'short')
        const running = pump(world)
        const process = new SimProcess('feed', world, () => new Promise(() => {}))
        process.start()
        const simulated = createSimDisk(createPrng(seed))
        const disk = simulated.open(process.incarnation() as Incarnation)
        const { failing, failAfter } = failingDisk(disk)
        const open = (on: Disk): Promise<SegmentedLog> =>
          openSegmentedLog(
            { segmentBytesMax: 400 },
            { disk: on, random: createPrng(seed), checksum, clock: createVirtualClock(), log: silent },
          )
        const log = await open(failing)
        for (let i = 0; i < RECORDS; i++) await log.append([Uint8Array.of(...Array(50).fill(i))])
        assert.ok(log.segments().length > 5)

        failAfter(steps)
        const { first: wasFirst } = await log.trim(before).catch(() => log.bounds())
        simulated.crash()
        const found = await open(disk)
        const { first, next } = found.bounds()
        assert.equal(next, RECORDS)
        assert.ok(
          first <= before && first <= wasFirst,
          `begins at ${first}; requested ${before}, reported ${wasFirst}`,
        )
        for (let at = first; at < next;) {
          const records = await found.read(at, { maxBytes: 1_000 })
          for (const { position, bytes } of records) assert.deepEqual([position, bytes[0]], [at++, position])
        }
        running.stop()
      },
    ),
    { numRuns: 150 },
  )
})

/** Wraps a disk so that file removals and directory syncs fail after a given number of steps. */
function failingDisk(disk: Disk): { failing: Disk; failAfter(steps: number): void } {
  let left = Number.POSITIVE_INFINITY
  const step = <T>(act: () => Promise<T>): Promise<T> =>
    left-- > 0 ? act() : Promise.reject(new Fault('disk/failed', 'simulated power loss'))
  return {
    failing: {
      ...disk,
      remove: (name) => step(() => disk.remove(name)),
      syncDirectory: () => step(() => disk.syncDirectory()),
    },
    failAfter(steps) {
      left = steps
    },
  }
}
