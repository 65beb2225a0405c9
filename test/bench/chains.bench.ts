/**
 * Benchmark: blocks of Base and of BNB Smart Chain (chains/profiles.ts), which a master follows without rules, beside
 * geth's import of the same blocks. The state has 0.3 million accounts and slots with `--quick`, and else 2.7 million.
 *
 * geth imports blocks of the workload's mix. A proxy gives them each chain's timestamps, and sends Base's changes as
 * reth's notifications, without trie data. Blocks are fed one at a time, so CPU times include idle work. The master has
 * the threads of an eight-core machine. The run fails if doctor's forecast of disk growth is off by more than a quarter.
 *
 *   --only NAME,…  `walk` and `listed` for blocks of 2,000 transactions, `wallets`, `log_block` or one of its parts
 *                  `log_block/base` and `log_block/bsc`, and `base` and `bsc` for a chain's own blocks and disk growth
 *   --profile DIR  writes a CPU profile of each thread of each process there, which raises the CPU times
 *   --keep DIR     works in this new directory, and leaves the data directories and logs there
 */
import { rmSync } from 'node:fs'
import { resolve } from 'node:path'
import { gethVersionOf } from '#test/support/geth-version.ts'
import { GETH, needs } from '#test/support/prerequisites.ts'
import { exitWithError } from '#tools/lib/flags.ts'
import type { Bench } from './bench.ts'
import { openChainsBed } from './chains/bed.ts'
import { type Measured, measureLargeBlocks, measureLogBlock } from './chains/costs.ts'
import { measureProfile } from './chains/growth.ts'
import { PROFILES } from './chains/profiles.ts'
import { type Plan, within } from './chains/rig.ts'
import { measureWallets } from './chains/wallets.ts'
import { createRunDir } from './workload/run-dir.ts'

const HOLDERS = { quick: 50_000, full: 750_000 }
/** Each part has a cluster of its own, so that none inherits the memory or the unfinished work of another. */
const PARTS: Readonly<Record<string, (plan: Plan) => Promise<Measured>>> = {
  walk: (plan) => measureLargeBlocks(PROFILES.bsc, plan),
  listed: (plan) => measureLargeBlocks(PROFILES.base, plan),
  wallets: measureWallets,
  'log_block/base': (plan) => measureLogBlock(PROFILES.base, plan),
  'log_block/bsc': (plan) => measureLogBlock(PROFILES.bsc, plan),
  base: (plan) => measureProfile(PROFILES.base, plan),
  bsc: (plan) => measureProfile(PROFILES.bsc, plan),
}
const FIGURES = ['walk', 'listed', 'master', 'wallets', 'log_block']

export const bench: Bench = {
  name: 'chains',
  summary: "each role's cost for blocks of Base and BNB Smart Chain vs. geth's import",
  flags: ['only', 'profile', 'keep'],
  async run({ quick, flags, log }) {
    const parts = partsOf(flags['only'])
    const missing =
      process.platform === 'linux' ? needs('geth').skip : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench chains', missing)

    const bed = await openChainsBed(HOLDERS[quick ? 'quick' : 'full'], log)
    const profileDir = flags['profile'] && resolve(flags['profile'])
    const plan: Plan = { bed, runDir: createRunDir(flags['keep']), profileDir, log }

    const results: Measured[] = []
    for (const [name, measure] of parts) {
      const ofPart = within(plan, name.replace('/', '-'))
      const measured = await measure(ofPart)
      log(`${name}: ${JSON.stringify(measured)}`)
      results.push(measured)
      if (flags['keep'] === undefined) rmSync(ofPart.runDir, { recursive: true })
    }

    return {
      rows: results.flatMap(({ rows }) => rows),
      violations: results.flatMap(({ violations = [] }) => violations),
      more: { leaves: bed.leaves, geth: gethVersionOf(GETH) ?? 'unknown' },
      headline: Object.fromEntries(FIGURES.map((figure) => [figure, worstOf(results, figure)])),
    }
  },
}

function partsOf(only: string | undefined) {
  const all = Object.entries(PARTS)
  const selects = (name: string, part: string): boolean => part === name || part.startsWith(`${name}/`)
  const names = only?.split(',') ?? Object.keys(PARTS)

  const unknown = names.find((name) => !all.some(([part]) => selects(name, part)))
  if (unknown !== undefined)
    exitWithError('--only', `there is no part "${unknown}"; the parts are ${Object.keys(PARTS).join(', ')}`)
  return all.filter(([part]) => names.some((name) => selects(name, part)))
}

/** Returns the highest value of a figure, or undefined if no part has measured it. */
function worstOf(results: readonly Measured[], figure: string): number | undefined {
  const values = results.flatMap(({ figures }) => figures?.[figure] ?? [])
  return values.length === 0 ? undefined : Number(Math.max(...values).toFixed(3))
}
