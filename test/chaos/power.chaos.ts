/**
 * Chaos scenario: machines lose power, and with it every write that was not synced, on the built-in feed and control
 * store and on Kafka and etcd (docs/internals/chaos.md#power-cuts).
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { needs } from '#test/support/prerequisites.ts'
import { choiceFlag, exitWithError, integerFlag } from '#tools/flags.ts'
import type { ChaosOptions, ChaosScenario } from './chaos.ts'
import { type Variant, VARIANTS } from './hosts/layout.ts'
import { missingForNetwork } from './hosts/network.ts'
import { PowerCluster } from './power/cluster.ts'
import { type Cut, drawCuts, needsNewCluster } from './power/cuts.ts'
import { missingForDisk } from './power/disk.ts'
import { type Outcome, runTrial } from './power/trial.ts'
import { runGapTrial } from './power/gap.ts'

/** The name of the long stop in `--cuts`. It has a cluster of its own. */
const GAP = 'gap'
const QUICK: Record<Variant, readonly string[]> = {
  kafka: ['all-tail'],
  'built-in': ['first-start', 'all'],
}

export const scenario: ChaosScenario = {
  name: 'power',
  summary: 'one machine, the broker or all machines lose power, and every write that was not synced',
  flags: ['variant', 'cuts', 'seed', 'logs'],
  checkFlags: (options) => void chooseCuts(options),
  missing: (flags) =>
    missingForNetwork() ??
    missingForDisk() ??
    needs('geth', ...(flags['variant'] === 'built-in' ? [] : (['kafka', 'etcd'] as const))).skip,
  async run({ log, ...options }) {
    const { logs, seed } = options.flags
    const dir = logs === undefined ? mkdtempSync(join(tmpdir(), 'drover-chaos-power-')) : resolve(logs)
    log(`the logs are in ${dir}${logs === undefined ? ', and are removed if every check holds' : ''}`)
    const violations: string[] = []
    const counts = { cuts: 0, failedCuts: 0, reads: 0 }
    for (const [variant, cuts] of chooseCuts(options))
      for await (const [{ name }, outcome] of runCuts(variant, cuts, dir)) {
        const hasFailed = outcome.violations.length > 0
        log(`${variant} ${name}: ${hasFailed ? 'FAILED' : 'held'}; ${outcome.summary}`)
        for (const violation of outcome.violations) log(`    ${violation}`)
        if (hasFailed) log(`    to repeat it: --variant ${variant} --cuts ${name} --seed ${seed ?? 1}`)
        violations.push(...outcome.violations.map((text) => `${variant} ${name}: ${text}`))
        counts.cuts++
        counts.failedCuts += Number(hasFailed)
        counts.reads += outcome.reads
      }
    if (options.flags['cuts']?.split(',').includes(GAP) ?? true)
      violations.push(...(await runGap(options.quick, log)))
    if (violations.length === 0 && logs === undefined) rmSync(dir, { recursive: true })
    const kept = violations.length === 0 ? '' : `; see ${dir}`
    return { verdict: `${counts.reads} reads in ${counts.cuts} power cuts${kept}`, violations, counts }
  },
}

/** Stops a cluster while a hundredth of the state changes. It may fetch a tenth. */
async function runGap(quick: boolean, log: (line: string) => void): Promise<string[]> {
  const keys = quick ? 120_000 : 480_000
  try {
    const { fetchedKeys } = await runGapTrial({ keys, trie: 'master', log })
    const summary = `${GAP}: fetched ${fetchedKeys} of ${keys} accounts and slots`
    log(summary)
    return fetchedKeys <= keys / 10 ? [] : [summary]
  } catch (error) {
    return [`${GAP}: ${String(error)}`]
  }
}

function chooseCuts({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>): [Variant, Cut[]][] {
  const only = choiceFlag(flags, 'variant', VARIANTS)
  return (only === undefined ? VARIANTS : [only]).map((variant) => {
    const cuts = drawCuts(`${variant} ${integerFlag(flags, 'seed', 1)}`)
    const known = [...cuts.map(({ name }) => name), GAP]
    const wanted = flags['cuts']?.split(',') ?? (quick ? QUICK[variant] : known)
    const unknown = wanted.find((name) => !known.includes(name))
    if (unknown !== undefined)
      exitWithError('--cuts', `unknown cut ${unknown}; available: ${known.join(', ')}`)
    return [variant, cuts.filter(({ name }) => wanted.includes(name))]
  })
}

/** Runs cuts one after the other. They share a cluster until one of them fails, or needs a new one. */
async function* runCuts(variant: Variant, cuts: readonly Cut[], dir: string): AsyncGenerator<[Cut, Outcome]> {
  const queue = [...cuts]
  while (queue[0] !== undefined) {
    await using ends = new AsyncDisposableStack()
    const logs = join(dir, `${variant}-${queue[0].name}`)
    rmSync(logs, { recursive: true, force: true }) // the judge would read those of an earlier run
    const stateSync = queue[0].moment === 'sync' ? 'slow' : 'fast'
    const cluster = await PowerCluster.start({ variant, dir: logs, stateSync }, ends)
    do {
      const cut = queue.shift() as Cut
      const outcome = await runTrial(cut, cluster)
      yield [cut, outcome]
      if (outcome.violations.length > 0) break
    } while (queue[0] !== undefined && !needsNewCluster(queue[0]))
  }
}
