/**
 * Tests the feed host's log across a SIGKILL, which preserves unsynced writes, followed by a power loss,
 * which does not.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { concatBytes } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openSegmentedLog } from '#base/io/record-log/segmented-log.ts'
import { pump } from '#sim/testing/pump.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SimProcess } from '#sim/world/process.ts'
import { createWorld } from '#sim/world/world.ts'
import { checksum } from '#base/lib/crc32c.ts'
import { createSimDisk } from './disk.ts'

test('a log reopened after a kill fsyncs unsynced records before serving them', async () => {
  const random = createPrng(1)
  const world = createWorld(1, 'short')
  const running = pump(world)
  const process = new SimProcess('feed', world, () => new Promise(() => {}))
  process.start()
  const simulated = createSimDisk(random)
  const disk = simulated.open(process.incarnation() as Incarnation)
  const clock = createVirtualClock()
  const open = () =>
    openSegmentedLog({ segmentBytesMax: 1_000_000 }, { disk, random, checksum, clock, log: silent })

  const first = await open()
  await first.append([Uint8Array.of(1)])
  const [name = ''] = await disk.list()
  const synced = (await disk.readAll(name)) as Uint8Array
  await first.append([Uint8Array.of(2)])
  const whole = (await disk.readAll(name)) as Uint8Array
  // The state after a kill: the second append is written but not synced.
  await disk.replace(name, synced)
  const file = await disk.open(name)
  await file.write(synced.length, [whole.subarray(synced.length)])

  const second = await open()
  const read = await second.read(0, { maxBytes: 100 })
  simulated.crash()
  const third = await open()
  running.stop()
  assert.deepEqual(concatBytes(...read.map(({ bytes }) => bytes)), Uint8Array.of(1, 2))
  assert.deepEqual(await third.read(0, { maxBytes: 100 }), read)
})
