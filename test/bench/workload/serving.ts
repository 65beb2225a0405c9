/** Sets up the replicas and gateways whose requests are measured, and measures them. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, rmSync, symlinkSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Hex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import type { BuiltBlock } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { RETH } from '#test/support/prerequisites.ts'
import type { Bed } from './bed.ts'
import { type CpuResult, measureCpu, sendAll, type Server } from './cpu.ts'
import { type Deployment, findMetric, type Member, metricOf, pidOf, type Servers } from './deployment.ts'
import { measureLatency } from './latency.ts'
import { diskReadBytes, untilIdle } from './meter.ts'
import { drawRequests, hasMixCalls, type Load, needsHistory, type Targets } from './requests.ts'
import { startReth } from './reth.ts'
import { ratioOf, RoundRepeater } from './rounds.ts'

/** The names of a replica with its gateway, without result caches and with the default ones. */
export const PAIRS = { uncached: 'replica + gateway', cached: 'replica + gateway, cached', beside: 'beside' }
/** The names of the rows that accompany those of a load. */
export const ROWS = {
  beside: (load: Load) => `${load} ÷ beside`,
  memory: (load: Load) => `replica's peak memory under ${load}`,
  fastShare: (load: Load) => `share of ${load} on the fast path`,
}
export const MIX = { connections: 8, turnsPerRound: 4 }
const SINGLE_KIND = { connections: 4, turnsPerRound: 1 }
/** The trace of a block's transactions is requested one by one, and so are those of indexers that poll. */
const ONE_BY_ONE = { connections: 1, turnsPerRound: 1 }
/** Calls alone are cheap, so their rounds are longer. Otherwise the median round would have no full collection. */
const CALLS = { connections: 8, turnsPerRound: 2, stretch: 4 }
const CALLERS: Partial<Record<Load, typeof MIX & { readonly stretch?: number }>> = {
  mix: MIX,
  calls: CALLS,
  realCalls: CALLS,
  eachTransaction: ONE_BY_ONE,
  fiveIndexers: ONE_BY_ONE,
}
export const AFTER_IDLE = { what: 'mix after two idle minutes ÷ before', ms: 120_000, scale: 3 }
/** V8 compiles for this long: 20,000 requests of the mix. */
const PROCESS_WARM_UP_ROUNDS = 20
/** The cost of calls settles later. Each of those rounds has the mix's calls this many times, which makes 30,000. */
const WARM_UP_CALL_LOADS = 3
/** geth and reth need to fill only their caches, with 5,000 calls. */
const BASELINE_WARM_UP_SCALE = 10
/** A round in which a replica has read from disk is repeated, but only this often in a run. */
const REPEATS_MAX = 8
const NOT_COPIED = ['.git', '.peers', 'dist', 'node_modules', 'target']

export interface ServingPlan {
  readonly loads: readonly Load[]
  /** The length of a turn of the latency measurement, or undefined to skip it. */
  readonly latencySeconds: number | undefined
  readonly measuresIdle: boolean
  readonly rounds: number
  /** The length of a round (`drawRequests`). */
  readonly scale: number
  /** The number of newest blocks that requests refer to. */
  readonly recentBlocks: number
  /** The result of `bundleCheckout`. */
  readonly beside: string | undefined
  readonly runDir: string
  readonly log: (line: string) => void
}

/** Runs the measurements on a deployment that has one master. */
export async function measureServing(
  deployment: Deployment,
  bed: Bed,
  plan: ServingPlan,
): Promise<BenchRow[]> {
  const { loads, rounds, beside, log } = plan
  log('filling replicas')
  while (deployment.blocks.length < plan.recentBlocks) {
    await deployment.importNext()
    await deployment.announce()
  }
  const history = loads.some(needsHistory)
  // Each gateway has a replica of its own. A shared one would get each request twice, and find its state cached.
  const [own, behind, cached, other] = await Promise.all([
    startServers(deployment, 'replica', { history }),
    startServers(deployment, 'behind', { history }),
    startServers(deployment, 'cached', { history, cache: true }),
    beside === undefined
      ? undefined
      : startServers(deployment, 'beside', { history, cache: true, project: beside }),
  ])
  await deployment.checkFeed(deployment.blocks)
  const geth: Server = { server: 'geth', url: deployment.node.http, pids: [deployment.node.pid as number] }
  const replicas = [replicaOf(own), ...(other === undefined ? [] : [replicaOf(other)])]
  const defaults = [
    pairOf(cached, PAIRS.cached),
    ...(other === undefined ? [] : [pairOf(other, PAIRS.beside)]),
  ]
  const drovers = [replicaOf(own), pairOf(behind, PAIRS.uncached), ...defaults]
  if (RETH === undefined) log('leaving out reth, because DROVER_RETH is not set')
  await using reth =
    RETH === undefined
      ? undefined
      : await startReth(RETH, deployment, { bed, dir: join(plan.runDir, 'reth') })
  const from = { prng: createPrng('requests'), targets: await targetsOf(deployment, bed, plan.recentBlocks) }
  /** Each round has a new head, so that a cache pays for every block. */
  const nextBlock = async (): Promise<void> => {
    const block = await deployment.importNext()
    await Promise.all([deployment.announce(), reth?.follow(block)])
    for (const servers of [own, behind, cached, other]) if (servers) await deployment.untilServed(servers)
    from.targets = await targetsOf(deployment, bed, plan.recentBlocks)
    await untilIdle([...deployment.pids, ...(reth?.pids ?? [])])
  }
  const nodeRequestsBefore = await nodeRequests(deployment)
  log('warming up')
  await warmUp(drovers, warmUpLoads(loads), { from, nextBlock })
  const others = reth ? [reth] : []
  if (loads.some(hasMixCalls)) {
    const bodies = drawRequests('calls', BASELINE_WARM_UP_SCALE, from)
    await Promise.all([geth, ...others].map((server) => sendAll(server, bodies, MIX.connections)))
  }

  const rows: BenchRow[] = []
  const replicaPids = drovers.map(({ pids }) => pids.at(-1) as number)
  const repeater = new RoundRepeater(REPEATS_MAX, () => diskReadBytes(replicaPids))
  const measure = (servers: readonly Server[], load: Load, { scale = plan.scale, isCold = false } = {}) => {
    const { connections, turnsPerRound, stretch } = { stretch: 1, ...(CALLERS[load] ?? SINGLE_KIND) }
    return measureCpu([geth, ...servers], {
      what: load,
      rounds: isCold ? 1 : rounds,
      warmUpRounds: isCold ? 0 : 1,
      beforeRound() {
        deployment.readStores()
        return nextBlock()
      },
      // A repeat of the round after a pause would no longer follow a pause.
      ...(!isCold && { repeater }),
      connections,
      turnsPerRound: turnsPerRound * Math.ceil(scale * stretch),
      draw: () => drawRequests(load, scale * stretch, from),
    })
  }
  for (const load of loads) {
    const fastShare = await watchFastShare(cached.replica)
    const results = await measure([...others, ...drovers], load)
    log(
      `${load}: ${results
        .slice(1)
        .map(({ row }) => `${row.server} ${row.ratio.toFixed(2)}`)
        .join('; ')}`,
    )
    rows.push(...results.map(({ row }) => row), ...besideRows(load, results))
    const ratio = hasMixCalls(load) ? await fastShare() : undefined
    if (ratio !== undefined) rows.push({ what: ROWS.fastShare(load), server: PAIRS.cached, ratio })
    if (load !== 'mix' || !plan.measuresIdle) continue
    // Both sides are ratios to geth, which cancels changes in the machine's speed.
    const before = await measure(defaults, load, { scale: AFTER_IDLE.scale, isCold: true })
    await sleep(AFTER_IDLE.ms)
    const after = await measure(defaults, load, { scale: AFTER_IDLE.scale, isCold: true })
    for (const [i, { row }] of after.entries())
      if (i > 0)
        rows.push({
          what: AFTER_IDLE.what,
          server: row['server'],
          ratio: row.ratio / (before[i] as CpuResult).row.ratio,
        })
  }
  const { repeated, kept } = repeater.counts
  log(`rounds in which a replica read from disk: ${repeated} repeated, ${kept} kept`)

  if (plan.latencySeconds !== undefined) {
    log('latency beside heavy callers')
    const draw = (load: Load, scale: number): string[] => drawRequests(load, scale, from)
    rows.push(...(await measureLatency(replicas, { rounds, seconds: plan.latencySeconds, draw })))
  }
  // No header shows that a replica has fetched state or blocks for a request.
  assert.deepEqual(await nodeRequests(deployment), nodeRequestsBefore, 'the node has served requests')
  return rows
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
  { from, nextBlock }: { readonly from: Parameters<typeof drawRequests>[2]; nextBlock(): Promise<void> },
): Promise<void> {
  for (let round = 0; round < PROCESS_WARM_UP_ROUNDS; round++) {
    await nextBlock()
    const bodies = loads.flatMap((load) => drawRequests(load, 1, from))
    await Promise.all(servers.map((server) => sendAll(server, bodies, MIX.connections)))
  }
}

/**
 * Builds another checkout's bundle in the new directory `dir`, and returns that directory. Run from its
 * sources, the checkout would use more memory than its release does.
 */
export function bundleCheckout(checkout: string, dir: string): string {
  cpSync(checkout, dir, {
    recursive: true,
    filter: (path) => path === checkout || !NOT_COPIED.includes(basename(path)),
  })
  symlinkSync(resolve(checkout, 'node_modules'), join(dir, 'node_modules'))
  execFileSync(process.execPath, [join(dir, 'tools', 'release', 'bundle.ts')], { stdio: 'pipe' })
  rmSync(join(dir, 'src', 'cli', 'main.ts')) // without it, DroverProcess starts the bundle
  return dir
}

async function startServers(
  deployment: Deployment,
  id: string,
  options: Parameters<Deployment['addServers']>[1],
): Promise<Servers> {
  const servers = await deployment.addServers(id, options)
  const { replica } = servers
  // A new process does not hold the memory that filling the store took.
  await replica.process.stop()
  await replica.process.start()
  await deployment.untilServed(servers)
  return servers
}

/** Returns a function that gives the share of a replica's `eth_call`s since now that ended on the fast path. */
async function watchFastShare(replica: Member): Promise<() => Promise<number | undefined>> {
  const read = async () => ({
    fast: await findMetric(replica, 'drover_replica_fast_calls_total'),
    all: await metricOf(replica, 'drover_replica_calls_total{method="eth_call"}'),
  })
  const before = await read()
  return async () => {
    const { fast, all } = await read()
    return fast === undefined ? undefined : (fast - (before.fast ?? 0)) / (all - before.all)
  }
}

/**
 * Counts the requests that the node has served for callers and replicas, by cause. Checks are left out, because a
 * gateway makes one for the first finalized block, if its replica joined after that block.
 */
async function nodeRequests({ masters: [master] }: Deployment): Promise<Record<string, number>> {
  const counts: Record<string, number> = {}
  for (const cause of ['forwarded', 'fetch', 'backfill', 'sample'])
    counts[cause] = await metricOf(master as Member, `drover_master_client_requests_total{cause="${cause}"}`)
  return counts
}

function replicaOf({ replica }: Servers): Server {
  return { server: replica.id, url: replica.url, pids: [pidOf(replica)] }
}

function pairOf({ replica, gateway }: Servers, server: string): Server {
  return { server, url: gateway.url, pids: [pidOf(gateway), pidOf(replica)] }
}

/** Returns what requests can refer to, in the newest `count` blocks. */
export async function targetsOf(
  { node, blocks }: { readonly node: GethNode; readonly blocks: readonly BuiltBlock[] },
  bed: Bed,
  count: number,
): Promise<Targets> {
  const recent = blocks.slice(-count)
  const fetched = await Promise.all(recent.map(({ hash }) => node.rpc('eth_getBlockByHash', hash, false)))
  const hashes = (fetched as { transactions: Hex[] }[]).map((block) => block.transactions)
  const numbers = recent.map(({ number }) => number)
  const headHash = (blocks.at(-1) as BuiltBlock).hash
  return { ...bed, blocks: numbers, transactions: hashes.flat(), newest: hashes.at(-1) ?? [], headHash }
}

/** Compares the pair with default settings with that of the other checkout, and adds the memory under calls. */
function besideRows(load: Load, results: readonly CpuResult[]): BenchRow[] {
  const [own, other] = [PAIRS.cached, PAIRS.beside].map((name) =>
    results.find(({ row }) => row.server === name),
  )
  assert.ok(own)
  const server = PAIRS.cached
  const memory = { what: ROWS.memory(load), server, MB: median(own.peaksMb) }
  return [
    ...(other ? [{ what: ROWS.beside(load), server, ...ratioOf(own.us, other.us) }] : []),
    ...(hasMixCalls(load) ? [{ ...memory, ...(other && ratioOf(own.peaksMb, other.peaksMb)) }] : []),
  ]
}
