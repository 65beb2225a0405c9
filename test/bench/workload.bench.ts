/**
 * The benchmark of record: a provider's requests and full blocks on a state of 2.6 million accounts and slots,
 * beside geth, and beside reth if DROVER_RETH names a binary.
 * docs/reference/benchmarks.md describes the method.
 *
 *   --only NAME,…  kinds of requests (workload/requests.ts), `mainnetCalls`, `randomTrace`, `latency`, and `saturation`
 *                  or its cells, such as `balance/ws`. Unless they are named, `--quick` leaves out `heads`, `idle`
 *                  and `randomTraceOsaka`.
 *   --beside DIR   also measures the servers of another installed checkout, in the same turns
 *   --plot FILE    draws the CPU time of calls at geth, reth and Drover as SVG
 *   --keep DIR     works in this new directory, and leaves the data directories and logs there
 */
import { writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { gethVersionOf } from '#test/support/geth-version.ts'
import { GETH, needs, RETH } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag } from '#tools/lib/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { drawBars } from './charts.ts'
import { type Bed, openBed } from './workload/bed.ts'
import { Deployment } from './workload/deployment.ts'
import { figuresOf, ratioAt } from './workload/figures.ts'
import { type HeadsPlan, measureHeads } from './workload/heads.ts'
import { measureLatency } from './workload/latency.ts'
import { measureMainnetCalls } from './workload/mainnet-calls.ts'
import { bundleCheckout, incompatibleFormats } from './workload/other-checkout.ts'
import { measureRandomTraces } from './workload/random-traces.ts'
import { drawRequests, LOADS, type Load, needsHistory } from './workload/requests.ts'
import { DROVER, Rig } from './workload/rig.ts'
import { createRunDir } from './workload/run-dir.ts'
import { CELLS, measureSaturation } from './workload/saturation.ts'
import { measureAfterIdle, measureLoads, type ServingPlan, trafficOf } from './workload/serving.ts'

/** The parts that have a chain of their own. */
const OWN_CHAINS: Record<string, (what: string, plan: Plan) => Promise<BenchRow[]>> = {
  mainnetCalls: measureMainnetCalls,
  randomTrace: async (what, plan) => measureRandomTraces(what, await openBed('amsterdam', plan.log), plan),
  randomTraceOsaka: async (what, plan) => measureRandomTraces(what, await openBed('quick', plan.log), plan),
}
const QUICK_PARTS = [...LOADS, 'saturation', 'latency', 'mainnetCalls', 'randomTrace']
const FULL_PARTS = ['heads', ...QUICK_PARTS, 'idle', 'randomTraceOsaka']
const PARTS = [...FULL_PARTS, ...CELLS.map(({ name }) => name)]
const PLANS = {
  quick: { warmUpBlocks: 6, nodeCostBlocks: 1, delayBlocks: 3, recentBlocks: 16, scale: 4, seconds: 0.6 },
  full: { warmUpBlocks: 12, nodeCostBlocks: 4, delayBlocks: 10, recentBlocks: 32, scale: 8, seconds: 2 },
}
const ROUNDS = 5
/** A turn at saturation has many more requests than one of a few callers. */
const SATURATION_ROUNDS = 3

/** The loads that `--plot` draws, with their labels. */
const PLOTTED: Partial<Record<Load, string>> = {
  calls: "a provider's mix of calls",
  realCalls: 'the same, as programs send it',
  balanceOf: 'one balanceOf',
  multicall100: 'Multicall3 of 100 balanceOf',
  quoteLarge: 'a large Uniswap V3 quote',
}

interface Plan extends HeadsPlan, ServingPlan {
  readonly parts: readonly string[]
  readonly saturationRounds: number
  /** The length of a turn at saturation, and of one that measures latency. */
  readonly seconds: number
  readonly runDir: string
}

export const bench: Bench = {
  name: 'workload',
  summary:
    "a provider's requests vs. geth, and new heads from masters that prove locally vs. masters on witnesses",
  flags: ['only', 'rounds', 'beside', 'keep', 'plot'],
  async run({ quick, flags, log }) {
    const parts = partsOf(flags['only'], quick ? QUICK_PARTS : FULL_PARTS, log)
    const missing =
      process.platform === 'linux' ? needs('geth').skip : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench workload', missing)
    const conflicts = flags['beside'] === undefined ? [] : await incompatibleFormats(resolve(flags['beside']))
    if (conflicts.length > 0)
      exitWithError('--beside', `its replica cannot join a cluster of this checkout: ${conflicts.join('; ')}`)

    const size = quick ? 'quick' : 'full'
    const rounds = integerFlag(flags, 'rounds', ROUNDS)
    const saturationRounds = integerFlag(flags, 'rounds', SATURATION_ROUNDS)
    const runDir = createRunDir(flags['keep'])
    const beside = flags['beside'] && bundleCheckout(resolve(flags['beside']), join(runDir, 'checkout'))
    const plan: Plan = { ...PLANS[size], parts, rounds, saturationRounds, beside, runDir, log }
    // Its calls would count as geth's CPU time, and as forwarded.
    process.env['DROVER_SKIP_SELF_CHECK'] = '*'

    const bed = await openBed(size, log)
    const shared = parts.filter((part) => !(part in OWN_CHAINS))
    const { rows, violations } = await measureOnBed(bed, { ...plan, parts: shared })
    for (const [part, measure] of Object.entries(OWN_CHAINS))
      if (parts.includes(part)) rows.push(...(await measure(part, plan)))

    if (flags['plot'] !== undefined) writeFileSync(flags['plot'], plotCalls(rows))
    return {
      violations,
      rows,
      more: { leaves: bed.leaves, geth: gethVersionOf(GETH) ?? 'unknown' },
      headline: figuresOf(rows),
    }
  },
}

/** Returns the parts that `--only` names, or else those of `defaults` that have their data. */
function partsOf(
  only: string | undefined,
  defaults: readonly string[],
  log: (line: string) => void,
): readonly string[] {
  const parts = only?.split(',') ?? defaults
  const unknown = parts.find((part) => !PARTS.includes(part))
  if (unknown !== undefined)
    exitWithError('--only', `expected values from ${PARTS.join(', ')}, got ${unknown}`)

  const { skip } = parts.includes('mainnetCalls') ? needs('mainnet-blocks') : {}
  if (skip === undefined) return parts
  if (only !== undefined) exitWithError('--only mainnetCalls', skip)
  log(`leaving out mainnetCalls, because ${skip}`)
  return parts.filter((part) => part !== 'mainnetCalls')
}

/** Runs the parts that share the workload's chain. */
async function measureOnBed(bed: Bed, plan: Plan): Promise<{ rows: BenchRow[]; violations: string[] }> {
  const { parts, runDir } = plan
  const loads = LOADS.filter((load) => parts.includes(load) || (load === 'mix' && parts.includes('idle')))
  const cells = CELLS.filter(({ name }) => parts.includes(name) || parts.includes('saturation'))
  const rows: BenchRow[] = []
  if (parts.length === 0) return { rows, violations: [] }

  await using stack = new AsyncDisposableStack()
  const witness = await Deployment.start('witness', { bed, runDir }, stack)
  if (parts.includes('heads')) {
    await using localStack = new AsyncDisposableStack()
    const local = await Deployment.start('local', { bed, runDir }, localStack)
    rows.push(...(await measureHeads([witness, local], plan)))
  } else await witness.addMaster()
  if (parts.every((part) => part === 'heads')) return { rows, violations: [] }

  await witness.advance(plan.recentBlocks - witness.blocks.length)
  const history = [...loads, ...cells.map(({ load }) => load)].some(needsHistory)
  const rig = await Rig.start(witness, plan, { history })
  if (RETH === undefined) plan.log('leaving out reth, because DROVER_RETH is not set')
  else await rig.addReth(RETH, { bed, dir: join(runDir, 'reth') }, stack)
  const traffic = await trafficOf(rig, bed, plan.recentBlocks)

  if (loads.length > 0) rows.push(...(await measureLoads(rig, traffic, { ...plan, loads })))
  if (parts.includes('idle')) rows.push(...(await measureAfterIdle(rig, traffic, plan)))
  const saturation = await measureSaturation(rig, traffic, { ...plan, cells, rounds: plan.saturationRounds })
  rows.push(...saturation.rows)
  if (parts.includes('latency')) {
    plan.log('latency beside heavy callers')
    const draw = (load: Load, scale: number): string[] => drawRequests(load, scale, traffic.from)
    rows.push(...(await measureLatency(rig.drovers, { ...plan, draw })))
  }

  await rig.checkNodeUnused()
  return { rows, violations: saturation.violations }
}

/** Draws the cost of those loads in `PLOTTED` that have run. It omits reth if the run had none. */
function plotCalls(rows: readonly BenchRow[]): string {
  const plotted = LOADS.filter((load) => load in PLOTTED && ratioAt(rows, DROVER, load) !== undefined)
  const ratiosOf = (server: string) => plotted.flatMap((load) => ratioAt(rows, server, load) ?? [])
  const series = [
    { name: 'geth', ys: plotted.map(() => 1) },
    { name: 'reth', ys: ratiosOf('reth') },
    { name: 'Drover', ys: ratiosOf(DROVER) },
  ]

  const labels = plotted.map((load) => PLOTTED[load] as string)
  const measured = series.filter(({ ys }) => ys.length > 0)
  return drawBars(labels, measured, 'CPU time ÷ geth')
}
