/**
 * Test fixture: a simulation that advances while the test awaits, with one process and a disk factory for the
 * test's own code.
 */
import type { TestContext } from 'node:test'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { startIdleProcess } from '#sim/control/run-seed.ts'
import { checksum } from '#base/lib/crc32c.ts'
import { createSimDisk } from '#sim/storage/disk.ts'
import { pump } from '#sim/testing/pump.ts'
import { createWorld } from '#sim/world/world.ts'

installPrebuiltWasm()

export function createSimFixture(t: TestContext, seed = 1) {
  const world = createWorld(seed, 'short')
  t.after(pump(world).stop)
  const incarnation = startIdleProcess(world, 'test')
  const newDisk = () => {
    const hardware = createSimDisk(world.random)
    return { ...incarnation, checksum, hardware, disk: hardware.open(incarnation) }
  }
  return { world, incarnation, newDisk }
}
