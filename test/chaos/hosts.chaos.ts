/**
 * Chaos scenario: a cluster on simulated hosts in three zones, with Kafka and etcd and then with the built-in feed and
 * control store, goes through partitions, packet loss, delay and the loss of hosts (docs/internals/chaos.md#several-hosts).
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { injectViolations } from '#test/consistency/injected-violations.ts'
import { needs } from '#test/support/prerequisites.ts'
import { choiceFlag, exitWithError, integerFlag } from '#tools/flags.ts'
import type { ChaosOptions, ChaosScenario } from './chaos.ts'
import { findFaketime, HostCluster } from './hosts/cluster.ts'
import { type Fault, faultsOf, QUICK } from './hosts/faults.ts'
import { LAYOUTS, type Variant, VARIANTS } from './hosts/layout.ts'
import { missingForNetwork } from './hosts/network.ts'
import { Traffic } from './hosts/traffic.ts'
import { runTrial, waitUntilWell } from './hosts/trial.ts'

const DRAWS = 6

interface Run extends Pick<ChaosOptions, 'log'> {
  readonly dir: string
  readonly violations: string[]
  readonly counts: Record<string, number> & {
    faults: number
    starved: number
    reads: number
    transactions: number
  }
}

export const scenario: ChaosScenario = {
  name: 'hosts',
  summary: 'a cluster on several hosts goes through partitions, packet loss, delay and the loss of each host',
  flags: ['variant', 'faults', 'seed', 'draws', 'logs'],
  checkFlags: (options) => void chooseFaults(options),
  missing: (flags) =>
    missingForNetwork() ??
    (findFaketime() === undefined
      ? 'faketime is not installed: npm run setup:peers -- --system'
      : undefined) ??
    needs('geth', 'openssl', ...(flags['variant'] === 'built-in' ? [] : (['kafka', 'etcd'] as const))).skip,
  async run({ log, ...options }) {
    const { logs } = options.flags
    const dir = logs === undefined ? mkdtempSync(join(tmpdir(), 'drover-chaos-hosts-')) : resolve(logs)
    const run: Run = {
      dir,
      log,
      violations: [],
      counts: { faults: 0, starved: 0, reads: 0, transactions: 0 },
    }
    log(`the logs are in ${dir}${logs === undefined ? ', and are removed if every check holds' : ''}`)
    for (const [variant, faults] of chooseFaults(options)) await runVariant(variant, faults, run)
    const { violations, counts } = run
    if (violations.length === 0 && logs === undefined) rmSync(dir, { recursive: true })
    const starved = counts.starved === 0 ? '' : `; the machine was starved of CPU during ${counts.starved}`
    const kept = violations.length === 0 ? '' : `; see ${dir}`
    return {
      verdict: `${counts.reads} reads and ${counts.transactions} transactions in ${counts.faults} faults${starved}${kept}`,
      violations,
      counts,
    }
  },
}

function chooseFaults({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>): [Variant, Fault[]][] {
  const only = choiceFlag(flags, 'variant', VARIANTS)
  const draws = {
    seed: integerFlag(flags, 'seed', Math.floor(Date.now() / 1_000) % 1_000_000),
    count: integerFlag(flags, 'draws', quick ? 1 : DRAWS, 0),
  }
  const all = (only === undefined ? VARIANTS : [only]).map(
    (variant) => [variant, faultsOf(LAYOUTS[variant], draws)] as const,
  )
  const nameOf = ({ name }: Fault): string => name.replace(/^random-.*/, 'random')
  const known = new Set(all.flatMap(([, faults]) => faults.map(nameOf)))
  const wanted = flags['faults']?.split(',') ?? (quick ? [...QUICK, 'random'] : [...known])
  const unknown = flags['faults']?.split(',').find((name) => !known.has(name))
  if (unknown !== undefined)
    exitWithError('--faults', `unknown fault ${unknown}; available: ${[...known].join(', ')}`)
  return all
    .map(([variant, faults]): [Variant, Fault[]] => [
      variant,
      faults.filter((fault) => wanted.includes(nameOf(fault))),
    ])
    .filter(([, faults]) => faults.length > 0)
}

async function runVariant(variant: Variant, faults: readonly Fault[], run: Run): Promise<void> {
  const { log, counts } = run
  const dir = join(run.dir, variant)
  const violate = (text: string) => void run.violations.push(`${variant} ${text}`)
  mkdirSync(dir, { recursive: true })
  log(`${timeOfDay()} ${variant}: starting`)
  await using ends = new AsyncDisposableStack()
  const cluster = await HostCluster.start(LAYOUTS[variant], dir, ends)
  const traffic = new Traffic(
    new Map(cluster.gateways.map((host) => [host, cluster.url(host, 'gateway')])),
    cluster.chain,
  )
  ends.defer(() => traffic.stop())

  for (const [i, fault] of faults.entries()) {
    if (fault.gatewayOptions !== undefined) await cluster.reconfigure(fault.gatewayOptions)
    const unwell =
      i === 0 || fault.gatewayOptions !== undefined ? await waitUntilWell(cluster, traffic) : undefined
    if (unwell !== undefined) violate(`did not start: ${unwell}`)
    if (unwell !== undefined && i === 0) return void (await traffic.clients.stop())
    if (unwell !== undefined) break
    const began = timeOfDay()
    const { violations, trial, summary, isStarved, hasRecovered, measures } = await runTrial(
      fault,
      cluster,
      traffic,
    )
    log(`${began} ${variant} ${fault.name}: ${violations.length === 0 ? 'held' : 'FAILED'}; ${summary}`)
    for (const violation of violations) {
      log(`    ${violation}`)
      violate(`${fault.name}${isStarved ? ' (starved)' : ''}: ${violation}`)
    }
    writeFileSync(join(dir, `${fault.name}.json`), JSON.stringify(trial))
    for (const [name, value] of Object.entries(measures)) counts[`${variant} ${fault.name} ${name}`] = value
    counts.faults++
    counts.starved += Number(isStarved)
    if (!hasRecovered) {
      log(`${variant}: the remaining ${faults.length - i - 1} faults were not run`)
      break
    }
  }

  const verdict = await traffic.clients.stop()
  for (const violation of verdict.violations) violate(`history: ${violation}`)
  const injected = injectViolations(traffic.history)
  for (const { name, isFound } of injected) if (!isFound) violate(`history: the checker missed ${name}`)
  log(
    `${variant}: the checker read ${verdict.counts.answers} responses, and found ${injected.filter(({ isFound }) => isFound).length} of ${injected.length} injected violations`,
  )
  counts.reads += traffic.reads.length
  counts.transactions += traffic.transactions.length
}

/** In UTC, like the logs. */
const timeOfDay = (): string => new Date().toISOString().slice(11, 19)
