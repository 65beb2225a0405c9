/** Runs the contract tests of the real I/O implementations against their simulated counterparts. */
import { keyValueContract } from '#base/io/storage/key-value.contract.ts'
import { transportContract } from '#base/io/net/transport.contract.ts'
import { recordLogContract } from '#base/io/record-log/record-log.contract.ts'
import { createPrng } from '#base/lib/prng.ts'
import '#test/support/wasm.ts'
import { FEED } from './cluster/addresses.ts'
import { createFeedMonitor } from './cluster/feed-monitor.ts'
import { feedHostProgram } from './cluster/feed-host.ts'
import { createFeedConnector } from './net/feed-client.ts'
import { createNetwork } from './net/network.ts'
import { createTransport } from './net/transport.ts'
import { createSimDisk } from './storage/disk.ts'
import { createStoreDisk } from './storage/key-value.ts'
import { pump } from './testing/pump.ts'
import type { Incarnation } from './world/incarnation.ts'
import { SimProcess } from './world/process.ts'
import { createWorld } from './world/world.ts'

/** Starts an idle process to own the simulated I/O. */
function idle(name: string, world = createWorld(1, 'short')): Incarnation {
  const process = new SimProcess(name, world, () => new Promise(() => {}))
  process.start()
  return process.incarnation() as Incarnation
}

keyValueContract({
  name: 'simulated store',
  numRuns: 20,
  open: () =>
    createStoreDisk().open(idle('replica'), { killAtCommit: 0, killInSwitch: 0, full: false }, createPrng(1)),
})

recordLogContract('simulated feed host', async () => {
  const world = createWorld(1, 'short')
  const running = pump(world)
  const network = createNetwork(world)
  const disk = createSimDisk(createPrng('disk'))
  new SimProcess('feed', world, feedHostProgram({ disk, network, monitor: createFeedMonitor(world) })).start()
  const again = async () => {
    for (;;) {
      try {
        return await createFeedConnector(FEED, 'operator', { incarnation: idle('reader', world), network })()
      } catch {
        continue // the host is not listening yet; each attempt takes simulated time
      }
    }
  }
  const log = await again()
  return { log, again, end: async () => running.stop() }
})

transportContract('simulated transport', () => {
  const world = createWorld(1, 'short')
  const running = pump(world)
  const network = createNetwork(world)
  return {
    listening: createTransport(idle('host', world), network),
    calling: createTransport(idle('caller', world), network),
    address: 'host:1',
    end: () => running.stop(),
  }
})
