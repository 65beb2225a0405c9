/**
 * Measures a master that proves full blocks on its own store, which is on the slow disk and is dropped from the
 * page cache before each block. Its wait is the time with a read in flight.
 */
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { pidOf } from '#test/bench/workload/deployment.ts'
import { arrivalMs, subscribe } from '#test/bench/workload/heads.ts'
import { startCpuMeter, untilIdle } from '#test/bench/workload/meter.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import { type Checkout, deploy, moveToDisk, type Rig } from './rig.ts'
import { diskColumns, type DiskUsage } from './slow-disk.ts'

/** A release that prefetches in threads starts them only after about eight cold blocks. */
const WARM_UP = { blocks: 11, delayMs: 0.1 }

/** The last stage includes the commit, so that reads which are only postponed still show. */
const STAGES = { served: 'master', idle: 'master, until idle' }

type Sample = Record<keyof typeof STAGES, DiskUsage & { readonly elapsedMs: number; readonly cpuMs: number }>

/**
 * Returns each checkout's wait until the gateway serves the block, and until the master is idle. Ratios are to
 * the other checkout.
 *
 * @throws if a block was not proven locally
 */
export async function measureMaster(rig: Rig): Promise<BenchRow[]> {
  await using stack = new AsyncDisposableStack()
  rig.log("filling masters' stores")
  const followers = await Promise.all(rig.checkouts.map((checkout) => attach({ ...rig, ...checkout }, stack)))
  rig.log('warming up')
  for (let i = 0; i < WARM_UP.blocks; i++)
    await Promise.all(followers.map((follow) => follow(WARM_UP.delayMs)))
  const rounds: Sample[][] = []
  for (let round = 0; round < rig.rounds; round++) {
    const samples = await takeTurns(round, followers, (follow) => follow(rig.delayMs))
    rig.log(`master: ${samples.map(({ served }) => `${served.busyMs.toFixed(0)} ms`).join(' beside ')}`)
    rounds.push(samples)
  }
  return (['served', 'idle'] as const).flatMap((stage) => {
    const samplesOf = (i: number) => rounds.map((round) => (round[i] as Sample)[stage])
    const waitsOf = (i: number) => samplesOf(i).map(({ busyMs }) => busyMs)
    return rig.checkouts.map(({ server }, i) => ({
      what: STAGES[stage],
      server,
      ms: median(waitsOf(i)),
      ...(followers.length > 1 ? ratioOf(waitsOf(i), waitsOf(1)) : {}),
      ...diskColumns(samplesOf(i)),
      cpu_ms: median(samplesOf(i).map(({ cpuMs }) => cpuMs)),
      elapsed_ms: median(samplesOf(i).map(({ elapsedMs }) => elapsedMs)),
    }))
  })
}

/** Starts a cluster, and returns a function that measures its next block. */
async function attach(rig: Rig & Checkout, stack: AsyncDisposableStack) {
  const { disk } = rig
  const { deployment, master } = await deploy('local', rig, stack)
  const { gateway } = await deployment.addServers('r1')
  await deployment.untilOnPath()
  const files = await moveToDisk(master, disk)
  await deployment.untilOnPath()
  const heads = await subscribe(gateway.url.replace('http', 'ws'), stack)
  stack.defer(() => deployment.checkFeed(deployment.blocks.slice(WARM_UP.blocks)))
  return async (delayMs: number): Promise<Sample> => {
    const { hash } = await deployment.importNext()
    await disk.evict(files)
    using slow = disk.slowDown(delayMs)
    const cpuMs = startCpuMeter([pidOf(master)])
    const startMs = performance.now()
    const usage = () => ({ ...slow.usage(), elapsedMs: performance.now() - startMs, cpuMs: cpuMs() })
    await Promise.all([arrivalMs(heads, hash), deployment.announce()])
    const served = usage()
    await untilIdle([pidOf(master)])
    await disk.untilQuiet()
    return { served, idle: usage() }
  }
}
