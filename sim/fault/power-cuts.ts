/**
 * Power cuts, for `power` and `gaps`: one host, the feed or everything loses power. Files lose their unsynced
 * writes, stores fall back to a checkpoint, and nodes forget their newest blocks. The feed usually loses acknowledged
 * records too, like a broker that does not sync, and sometimes all of them.
 */
import type { Prng } from '#base/lib/prng.ts'
import type { Cluster } from '#sim/cluster/cluster.ts'
import { framesOfLevel } from '#sim/expected/state-availability.ts'
import type { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'

const WRITEBACK_MS = 400
/** Few enough that the lost blocks are within the state history of the stores. */
const LOST_WRITEBACKS_MAX = 6
const OFF_MS = { min: 100, max: 2_500 }
/** When the first cut hits a gap, in turn for consecutive odd seeds. */
const GAP_TIMINGS = ['at any time', 'at its start', 'while healing', 'at its start'] as const

interface Deps {
  readonly world: World
  readonly cluster: Cluster
}

export interface PowerCuts {
  /** Cuts the power every few seconds. */
  start(): void
  /** The earliest time for a gap. */
  readonly gapFromMs: number
  /** Starts the cuts around a gap instead. They restart no master before `onMastersUp`. */
  onMastersDown(random: Prng): void
  onMastersUp(): void
}

/** Starts to record what the feed's disk has written back. Neither that nor the cuts continue once `isOver`. */
export function preparePowerCuts({ world, cluster }: Deps, isOver: () => boolean): PowerCuts {
  const { feed, feedDisk, monitor, masters, replicas, gateways, clients } = cluster
  const random = world.random.child('power cuts')
  const after = (ms: number, run: () => void): void => void world.scheduler.after(ms, undefined, run)
  let images: (() => void)[] = []
  let off: readonly SimProcess[] = []
  const writeBack = (): void => {
    if (isOver()) return
    // A topic exists before its records do.
    if (monitor.wasOpened() && feed.isUp())
      images = [...images.slice(1 - LOST_WRITEBACKS_MAX), feedDisk.image()]
    after(images.length === 0 ? 1 : WRITEBACK_MS, writeBack)
  }
  const cutFeed = (): void => {
    feedDisk.crash()
    if (random.chance(0.2)) return
    images = images.slice(0, random.between(1, images.length))
    images.at(-1)?.()
    monitor.expectLoss()
  }
  const hostOf = (i: number): SimProcess[] =>
    [clients[i]?.process, masters[i]?.process, replicas[i]?.process, gateways[i]].filter(
      (one) => one !== undefined,
    )
  const cut = (): void => {
    if (isOver()) return
    const host = hostOf(random.between(0, 2))
    const behindGateways = cluster.processes.filter((one) => !gateways.includes(one))
    for (const process of random.pick([
      host,
      [feed],
      [feed, ...host],
      behindGateways,
      cluster.processes,
      cluster.processes,
    ])) {
      process.kill('loses power')
      if (process === feed) cutFeed()
      cluster.datadirs.get(process.name)?.crash()
      for (const disk of storesOf(process, cluster)) disk.crash()
      const node = clients.find((one) => one.process === process)?.client
      if (node !== undefined) after(offMs(random) + offMs(random), node.rewind(random.between(0, 4)))
      after(offMs(random), () => off.includes(process) || process.start())
    }
    after(random.between(OFF_MS.max, 10_000), cut)
  }
  writeBack()
  const cutWhileHealing = (): void => {
    if (framesOfLevel(cluster, 'healing').size > 0) after(random.between(0, 1_000), cut)
    else if (!isOver()) after(WRITEBACK_MS / 2, cutWhileHealing)
  }
  const timing = GAP_TIMINGS[Math.floor(world.seed / 2) % GAP_TIMINGS.length]
  return {
    start: () => after(random.between(300, 7_000), cut),
    // By then, the tries are older than the blocks that the feed may lose.
    gapFromMs: timing === 'at its start' ? 3_500 : 0,
    onMastersDown(gapRandom) {
      off = masters.map(({ process }) => process)
      if (timing === 'at its start') cut()
      else if (timing === 'while healing') cutWhileHealing()
      else after(random.between(300, gapRandom.pick([400, 6_000])), cut)
    },
    onMastersUp: () => void (off = []),
  }
}

function offMs(random: Prng): number {
  return random.between(OFF_MS.min, OFF_MS.max)
}

function storesOf(process: SimProcess, { replicas, masters }: Cluster) {
  return [
    ...replicas.flatMap((one) => (one.process === process ? [one.disk, one.base] : [])),
    ...masters.flatMap((one) => (one.process === process ? (one.local?.files?.store ?? []) : [])),
  ]
}
