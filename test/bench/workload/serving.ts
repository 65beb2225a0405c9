/** Measures the CPU time of each kind of request, and of the mix, from a few callers. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import type { Bed } from './bed.ts'
import { type CpuResult, measureCpu, sendAll, sendUntilWarm, type Server } from './cpu.ts'
import { drawRequests, hasMixCalls, type Load, type Source } from './requests.ts'
import { BESIDE, DROVER, reportRows, type Rig, type RigPlan, targetsOf } from './rig.ts'
import { ratioOf } from './rounds.ts'

interface Callers {
  readonly connections: number
  readonly turnsPerRound: number
  /** The factor for the length of a round. */
  readonly stretch?: number
}

export const MIX = { connections: 8, turnsPerRound: 4 }
const SINGLE_KIND = { connections: 4, turnsPerRound: 2 }
/** The trace of a block's transactions is requested one by one, and so are those of indexers that poll. */
const ONE_BY_ONE = { connections: 1, turnsPerRound: 1 }
const CALLERS: Partial<Record<Load, Callers>> = {
  mix: { ...MIX, stretch: 0.5 },
  calls: MIX,
  realCalls: MIX,
  eachTransaction: ONE_BY_ONE,
  fiveIndexers: ONE_BY_ONE,
  logsWidePool: { connections: 4, turnsPerRound: 1, stretch: 0.5 },
}
const IDLE_MS = 120_000
/** V8 compiles for this long: 20,000 requests of the mix. */
const PROCESS_WARM_UP = { rounds: 10, scale: 2 }
/** The cost of calls settles later. Each of those rounds has the mix's calls this many times, which makes 30,000. */
const WARM_UP_CALL_LOADS = 3
/** geth and reth need to fill only their caches, with 5,000 calls. */
const BASELINE_WARM_UP_SCALE = 10

export interface ServingPlan extends RigPlan {
  /** The length of a round (`drawRequests`). */
  readonly scale: number
  /** The number of newest blocks that requests refer to. */
  readonly recentBlocks: number
}

/** Draws requests about the newest blocks of a rig's chain. */
export interface Traffic {
  readonly from: Source
  /** Moves the head, so that a cache pays for every block. */
  nextBlock(): Promise<void>
}

export async function trafficOf(rig: Rig, bed: Bed, recentBlocks: number): Promise<Traffic> {
  const readTargets = () => targetsOf(rig.deployment, bed, recentBlocks)
  const from = { prng: rig.prng, targets: await readTargets() }
  return {
    from,
    async nextBlock() {
      await rig.nextBlock()
      from.targets = await readTargets()
    },
  }
}

/** Measures the loads on servers that have just started. */
export async function measureLoads(
  rig: Rig,
  traffic: Traffic,
  plan: ServingPlan & { readonly loads: readonly Load[] },
): Promise<BenchRow[]> {
  const { loads, log } = plan
  const baselines = rig.servers.slice(0, -rig.drovers.length)
  const fillCaches = async (load: Load, scale: number): Promise<void> => {
    const bodies = drawRequests(load, scale, traffic.from)
    for (const server of baselines) await sendAll(server, bodies, MIX.connections)
  }

  log('warming up')
  await warmUp(rig.drovers, warmUpLoads(loads), traffic)
  if (loads.some(hasMixCalls)) await fillCaches('calls', BASELINE_WARM_UP_SCALE)

  const rows: BenchRow[] = []
  for (const load of loads) {
    await Promise.all([
      sendUntilWarm(rig.drovers, () => drawRequests(load, 1, traffic.from)),
      fillCaches(load, 1),
    ])

    const results = await measureLoad(rig, traffic, { ...plan, load })
    rows.push(...reportRows(results, log))
    if (hasMixCalls(load)) rows.push(memoryRow(load, results))
  }
  return rows
}

/** Measures one round of the mix on warm servers, and another after a pause. */
export async function measureAfterIdle(rig: Rig, traffic: Traffic, plan: ServingPlan): Promise<BenchRow[]> {
  // A repeat of the round would no longer follow a pause.
  const measure = () => measureLoad({ servers: rig.servers }, traffic, { ...plan, load: 'mix', rounds: 1 })
  const before = await measure()
  await sleep(IDLE_MS)
  const after = await measure()

  // Both sides are ratios to geth, which cancels changes in the machine's speed.
  const rows = after.map(({ row }, i) => ({
    what: 'mix after two idle minutes ÷ before',
    server: row.server,
    ratio: row.ratio / (before[i] as CpuResult).row.ratio,
  }))
  return rows.slice(1)
}

/** Returns the loads of one round of the warm-up. */
export function warmUpLoads(loads: readonly Load[]): Load[] {
  // The mix has nearly every kind of request, but no batches.
  const chosen = loads.includes('mix') ? loads.filter(hasMixCalls) : [...loads]
  if (!chosen.some(hasMixCalls)) return chosen

  while (chosen.filter(hasMixCalls).length < WARM_UP_CALL_LOADS) chosen.push('calls')
  return chosen
}

/** Sends requests to new processes of Drover until their cost has settled. */
export async function warmUp(
  servers: readonly Server[],
  loads: readonly Load[],
  traffic: Traffic,
): Promise<void> {
  for (let round = 0; round < PROCESS_WARM_UP.rounds; round++) {
    await traffic.nextBlock()
    const bodies = loads.flatMap((load) => drawRequests(load, PROCESS_WARM_UP.scale, traffic.from))
    await Promise.all(servers.map((server) => sendAll(server, bodies, MIX.connections)))
  }
}

function measureLoad(
  { servers, repeater }: Pick<Rig, 'servers'> & Partial<Pick<Rig, 'repeater'>>,
  traffic: Traffic,
  { load, rounds, scale }: ServingPlan & { readonly load: Load },
): Promise<CpuResult[]> {
  const { stretch = 1, ...callers }: Callers = CALLERS[load] ?? SINGLE_KIND
  return measureCpu(servers, {
    ...callers,
    ...(repeater && { repeater }),
    what: load,
    rounds,
    warmUpRounds: 0,
    beforeRound: () => traffic.nextBlock(),
    draw: () => drawRequests(load, scale * stretch, traffic.from),
  })
}

/** Returns Drover's peak memory, with its ratio to that of the other checkout. */
function memoryRow(load: Load, results: readonly CpuResult[]): BenchRow {
  const [own = [], other] = [DROVER, BESIDE].map(
    (name) => results.find(({ row }) => row.server === name)?.peaksMb,
  )
  return {
    what: `peak memory under ${load}`,
    server: DROVER,
    MB: median(own),
    ...(other && ratioOf(own, other)),
  }
}
