/**
 * The benchmark of record: a provider's requests and full blocks on a state of 2.6 million accounts and slots,
 * beside geth, and beside reth if DROVER_RETH names a binary.
 * docs/reference/benchmarks.md describes the method.
 *
 *   --only NAME,…  `heads`, `latency`, `mix`, `idle` (with `mix`), or kinds of requests (workload/requests.ts)
 *                  `calls,realCalls` gives the figures `calls`, `calls_real` and `calls_uncached`
 *   --beside DIR   also measures the replica and gateway of another installed checkout, in the same turns
 *   --plot FILE    draws the CPU time of calls at geth, reth and Drover as SVG
 *   --keep DIR     works in this new directory, and leaves the data directories and logs there
 */
import { writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { gethVersionOf } from '#test/support/geth-version.ts'
import { GETH, needs } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag } from '#tools/lib/flags.ts'
import type { Bench } from './bench.ts'
import { drawBars } from './charts.ts'
import { openBed } from './workload/bed.ts'
import { Deployment } from './workload/deployment.ts'
import { measureHeads } from './workload/heads.ts'
import { hasMixCalls, isExecuting, LOADS, type Load } from './workload/requests.ts'
import { createRunDir } from './workload/run-dir.ts'
import { incompatibleFormats } from './workload/other-checkout.ts'
import { AFTER_IDLE, bundleCheckout, measureServing, PAIRS, ROWS } from './workload/serving.ts'

const PARTS = ['heads', ...LOADS, 'idle', 'latency']
const PLANS = {
  quick: { warmUpBlocks: 6, nodeCostBlocks: 1, delayBlocks: 3, recentBlocks: 16, scale: 0.5, seconds: 0.6 },
  full: { warmUpBlocks: 12, nodeCostBlocks: 4, delayBlocks: 10, recentBlocks: 32, scale: 2, seconds: 2 },
}

/** The loads that `--plot` draws, with their labels. */
const PLOTTED: Partial<Record<Load, string>> = {
  calls: "a provider's mix of calls",
  realCalls: 'the same, as programs send it',
  balanceOf: 'one balanceOf',
  multicall100: 'Multicall3 of 100 balanceOf',
  quoteLarge: 'a large Uniswap V3 quote',
}

/** The share of the mix's calls that must end on the fast path. */
const FAST_SHARE_MIN = 0.95

export const bench: Bench = {
  name: 'workload',
  summary:
    "a provider's requests vs. geth, and new heads from masters that prove locally vs. masters on witnesses",
  flags: ['only', 'rounds', 'beside', 'keep', 'plot'],
  async run({ quick, flags, log }) {
    const parts = flags['only']?.split(',') ?? PARTS
    const unknown = parts.find((part) => !PARTS.includes(part))
    if (unknown !== undefined)
      exitWithError('--only', `expected values from ${PARTS.join(', ')}, got ${unknown}`)
    const size = quick ? 'quick' : 'full'
    const plan = { ...PLANS[size], rounds: integerFlag(flags, 'rounds', 5), log }
    const missing =
      process.platform === 'linux' ? needs('geth').skip : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench workload', missing)
    const conflicts = flags['beside'] === undefined ? [] : await incompatibleFormats(resolve(flags['beside']))
    if (conflicts.length > 0)
      exitWithError('--beside', `its replica cannot join a cluster of this checkout: ${conflicts.join('; ')}`)

    // Its calls would count as geth's CPU time, and as forwarded.
    process.env['DROVER_SKIP_SELF_CHECK'] = '*'
    const bed = await openBed(size, log)
    const runDir = createRunDir(flags['keep'])
    const beside = flags['beside'] && bundleCheckout(resolve(flags['beside']), join(runDir, 'checkout'))
    await using stack = new AsyncDisposableStack()
    const witness = await Deployment.start('witness', { bed, runDir }, stack)
    let heads: Awaited<ReturnType<typeof measureHeads>> | undefined
    if (parts.includes('heads')) {
      await using localStack = new AsyncDisposableStack()
      heads = await measureHeads(
        [witness, await Deployment.start('local', { bed, runDir }, localStack)],
        plan,
      )
    } else await witness.addMaster()

    const loads = LOADS.filter((load) => parts.includes(load))
    const latencySeconds = parts.includes('latency') ? plan.seconds : undefined
    const serving =
      loads.length > 0 || latencySeconds !== undefined
        ? await measureServing(witness, bed, {
            ...plan,
            loads,
            measuresIdle: parts.includes('idle'),
            latencySeconds,
            beside,
            runDir,
          })
        : []

    const ratioAt = (server: string, what: string) =>
      serving.find((row) => row.server === server && row.what === what)?.['ratio'] as number | undefined
    if (flags['plot'] !== undefined) writeFileSync(flags['plot'], plotCalls(loads, ratioAt))
    const executing = loads.filter(isExecuting).map((load) => ratioAt('replica', load) as number)
    const memory = loads.filter(hasMixCalls).flatMap((load) => ratioAt(PAIRS.cached, ROWS.memory(load)) ?? [])
    const violations = loads
      .filter(hasMixCalls)
      .filter((load) => (ratioAt(PAIRS.cached, ROWS.fastShare(load)) ?? 1) < FAST_SHARE_MIN)
      .map((load) => `the ${ROWS.fastShare(load)} is below ${FAST_SHARE_MIN}`)

    return {
      violations,
      rows: [...serving, ...(heads?.rows ?? [])],
      more: { leaves: bed.leaves, geth: gethVersionOf(GETH) ?? 'unknown' },
      headline: {
        mix: rounded(ratioAt(PAIRS.cached, 'mix')),
        calls: rounded(ratioAt(PAIRS.cached, 'calls')),
        trace_transaction: rounded(ratioAt(PAIRS.cached, 'eachTransaction')),
        trace_block: rounded(ratioAt(PAIRS.cached, 'fiveIndexers')),
        after_idle: rounded(ratioAt(PAIRS.cached, AFTER_IDLE.what)),
        mix_replica: rounded(ratioAt('replica', 'mix')),
        mix_cached: rounded(ratioAt(PAIRS.cached, 'mix')),
        mix_reth: rounded(ratioAt('reth', 'mix')),
        receipt: rounded(ratioAt(PAIRS.cached, 'receipt')),
        transaction: rounded(ratioAt(PAIRS.cached, 'transaction')),
        block_hashes: rounded(ratioAt(PAIRS.uncached, 'blockHashes')),
        worst: rounded(executing.length > 0 ? Math.max(...executing) : undefined),
        head_delay: rounded(heads?.headDelay),
        node_cost: rounded(heads?.nodeCost),
        calls_beside: rounded(ratioAt(PAIRS.cached, ROWS.beside('calls'))),
        memory_beside: rounded(memory.length > 0 ? Math.max(...memory) : undefined),
        calls_reth: rounded(ratioAt('reth', 'calls')),
        calls_real_reth: rounded(ratioAt('reth', 'realCalls')),
        fast_share: rounded(ratioAt(PAIRS.cached, ROWS.fastShare('calls'))),
        fast_share_real: rounded(ratioAt(PAIRS.cached, ROWS.fastShare('realCalls'))),
        calls_real: rounded(ratioAt(PAIRS.cached, 'realCalls')),
        calls_uncached: rounded(ratioAt(PAIRS.uncached, 'calls')),
      },
    }
  },
}

/** Draws the cost of those loads in `PLOTTED` that have run. It omits reth if the run had none. */
function plotCalls(
  loads: readonly Load[],
  ratioAt: (server: string, load: Load) => number | undefined,
): string {
  const plotted = loads.filter((load) => load in PLOTTED)
  const ratiosOf = (server: string) => plotted.flatMap((load) => ratioAt(server, load) ?? [])
  const series = [
    { name: 'geth', ys: plotted.map(() => 1) },
    { name: 'reth', ys: ratiosOf('reth') },
    { name: 'Drover', ys: ratiosOf(PAIRS.cached) },
  ]

  const labels = plotted.map((load) => PLOTTED[load] as string)
  const measured = series.filter(({ ys }) => ys.length > 0)
  return drawBars(labels, measured, 'CPU time ÷ geth')
}

function rounded(ratio: number | undefined): number | undefined {
  return ratio === undefined ? undefined : Number(ratio.toFixed(3))
}
