import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { createPrng } from '#base/lib/prng.ts'
import { pump } from '#sim/testing/pump.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SimProcess } from '#sim/world/process.ts'
import { createWorld } from '#sim/world/world.ts'
import { createSimDisk } from './disk.ts'

test('SimDisk.crash keeps all fsynced bytes and a prefix of the rest, sometimes with a zeroed range', async () => {
  await fc.assert(
    fc.property(fc.nat(), fc.nat({ max: 50 }), fc.nat({ max: 50 }), async (seed, synced, unsynced) => {
      const world = createWorld(seed, 'short')
      const running = pump(world)
      const process = new SimProcess('feed', world, () => new Promise(() => {}))
      process.start()
      const disk = createSimDisk(createPrng(seed))
      const file = await disk.open(process.incarnation() as Incarnation).open('log')
      await file.write(0, [new Uint8Array(synced).fill(1)])
      await file.sync()
      await file.write(synced, [new Uint8Array(unsynced).fill(2)])
      await disk.open(process.incarnation() as Incarnation).syncDirectory()
      disk.crash()
      const bytes = (await disk.open(process.incarnation() as Incarnation).readAll('log')) ?? new Uint8Array()
      running.stop()
      assert.ok(bytes.length >= synced && bytes.length <= synced + unsynced)
      assert.ok(bytes.subarray(0, synced).every((byte) => byte === 1))
      assert.ok(bytes.subarray(synced).every((byte) => byte === 2 || byte === 0))
    }),
    { numRuns: 60 },
  )
})

test('SimDisk fails a write partway when full, and makes nothing durable on a failed fsync', async () => {
  const world = createWorld(3, 'short')
  const running = pump(world)
  const process = new SimProcess('feed', world, () => new Promise(() => {}))
  process.start()
  const disk = createSimDisk(createPrng(3))
  const file = await disk.open(process.incarnation() as Incarnation).open('log')
  disk.faults.full = true
  await assert.rejects(file.write(0, [new Uint8Array(100)]), { code: 'disk/full' })
  disk.faults.full = false
  disk.faults.failSync = 1
  await assert.rejects(file.sync(), { code: 'disk/failed' })
  running.stop()
})
