/**
 * Chaos scenario: Drover is at least as available as its two nodes behind HAProxy (P9). One cluster goes through a table
 * of faults, singly and in pairs, with every checker on (docs/internals/chaos.md#availability).
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { messageOf } from '#lib/fault.ts'
import { injectViolations } from '#test/consistency/injected-violations.ts'
import { needs } from '#test/support/prerequisites.ts'
import { choiceFlag, exitWithError, integerFlag } from '#tools/flags.ts'
import { Cluster } from './availability/cluster.ts'
import { checkStoredData } from './availability/data-checks.ts'
import { drawPairs, type Fault, faultsOf, QUICK } from './availability/faults.ts'
import { type Failure, type Stack, STACKS } from './availability/judge.ts'
import { timeOf, Trial, type TrialOptions, type TrialResult, waitUntilStarted } from './availability/trial.ts'
import type { ChaosOptions, ChaosScenario } from './chaos.ts'
import { counted } from './hosts/judge.ts'
import { missingForNetwork } from './hosts/network.ts'

const PAIRS = 20
const SEED = 1
const READERS = 4
const KINDS_SHOWN = 6

export const scenario: ChaosScenario = {
  name: 'availability',
  summary: 'the same callers use Drover and its two nodes through HAProxy, under single faults and pairs',
  flags: ['stack', 'faults', 'pairs', 'seed', 'readers', 'hold', 'logs'],
  checkFlags: parseFlags,
  missing: ({ stack }) =>
    missingForNetwork() ??
    needs('geth', 'haproxy', 'openssl', ...(stack === 'built-in' ? [] : (['kafka', 'etcd'] as const))).skip,
  async run({ log, ...options }) {
    delete process.env['DROVER_FOLLOW_NODE'] // test runners set it, but the rig needs an operator's defaults
    const { plans, ...trialOptions } = parseFlags(options)
    const { logs } = options.flags
    const dir = logs === undefined ? mkdtempSync(join(tmpdir(), 'drover-availability-')) : resolve(logs)
    log(`the logs are in ${dir}${logs === undefined ? ', and are removed if every check holds' : ''}`)
    const run = new Run({ ...trialOptions, dir, log })
    for (const [stack, plan] of plans) await run.runStack(stack, plan)
    const { totals, counts, violations } = run
    if (violations.length === 0 && logs === undefined) rmSync(dir, { recursive: true })
    const verdict = `worse than the nodes under ${totals.worse} of ${totals.faults} faults, with ${totals.exceptions} exceptions`
    return { verdict, violations, totals, counts }
  },
}

type RunOptions = TrialOptions & Pick<ChaosOptions, 'log'> & { readonly dir: string }

class Run {
  readonly totals = { faults: 0, worse: 0, exceptions: 0, reruns: 0, requests: 0, receipts: 0 }
  /** The outcome of each fault under which a caller failed. */
  readonly counts: Record<string, string> = {}
  readonly violations: string[] = []
  readonly #options: RunOptions
  #ends = new AsyncDisposableStack()
  /** It is reused until it does not recover from a fault. */
  #cluster: Cluster | undefined
  #clusters = 0

  constructor(options: RunOptions) {
    this.#options = options
  }

  async runStack(stack: Stack, plan: readonly (readonly Fault[])[]): Promise<void> {
    const isLast = (faults: readonly Fault[]): boolean => faults.some((fault) => fault.isLast)
    try {
      for (const faults of plan.filter((one) => !isLast(one))) await this.#runFault(stack, faults)
      if (this.#cluster !== undefined) await this.#checkStoredData(this.#cluster)
      for (const faults of plan.filter(isLast)) await this.#runFault(stack, faults)
    } catch (error) {
      this.violations.push(`${stack}: the remaining faults were not run: ${messageOf(error)}`)
    } finally {
      await this.#stopCluster()
    }
  }

  async #runFault(stack: Stack, faults: readonly Fault[]): Promise<void> {
    const name = `${stack} ${nameOf(faults)}`
    let result = await this.#runTrial(stack, faults, nameOf(faults))
    // A busy machine causes timeouts too, so they count only if they recur.
    if (result.counted.length > 0 && result.counted.every(({ kind }) => kind === 'timeout')) {
      this.totals.reruns++
      result = await this.#runTrial(stack, faults, `${nameOf(faults)}.rerun`)
    }
    const { outcome, exceptions } = result
    this.totals.faults++
    this.totals.worse += Number(outcome === 'worse')
    this.totals.exceptions += Number(outcome === 'exception')
    if (outcome !== 'served')
      this.counts[name] = outcome === 'exception' ? `exception: ${exceptions.join('; ')}` : outcome
    this.violations.push(...counted(result.counted, ({ text }) => `${name}: ${outcome}: ${text}`))
    // The history checker must object to a clean history in which one response has been changed.
    if (outcome === 'served' && nameOf(faults) === 'reorgs-only')
      for (const injected of injectViolations(result.history))
        if (!injected.isFound) this.violations.push(`${name}: the history checker missed ${injected.name}`)
  }

  async #runTrial(stack: Stack, faults: readonly Fault[], name: string): Promise<TrialResult> {
    const { log } = this.#options
    const cluster = (this.#cluster ??= await this.#startCluster(stack))
    const fromMs = performance.now()
    const result = await new Trial(cluster, this.#options).run(faults)
    const { outcome, exceptions, counts, drover, nodes, problems, timeline, history } = result
    const failed = `${drover.length} failures at Drover and ${nodes.filter(({ kind }) => kind !== 'wrong').length} at the nodes`
    const took = `${counts.requests} requests and ${counts.receipts} receipts in ${Math.round((performance.now() - fromMs) / 1_000)} s`
    log(`${timeOf(fromMs)} ${stack} ${name}: ${[outcome, ...exceptions, failed, took].join('; ')}`)
    const kinds = Map.groupBy(result.counted, ({ text }) => text.replaceAll(/0x\w+|\d+/g, '')).values()
    for (const line of [
      ...[...kinds].slice(0, KINDS_SHOWN).flatMap((same) => counted(same, describe)),
      ...problems,
    ])
      log(`    ${line}`)
    const lines = [
      ...timeline,
      ...drover.map(describe),
      ...nodes.map((one) => `${describe(one)} (at the nodes)`),
    ]
    writeFileSync(join(cluster.dir, `${name}.txt`), `${lines.sort().join('\n')}\n`)
    if (result.counted.length > 0)
      writeFileSync(
        join(cluster.dir, `${name}.jsonl`),
        history.map((entry) => JSON.stringify(entry)).join('\n'),
      )
    this.totals.requests += counts.requests
    this.totals.receipts += counts.receipts
    this.violations.push(...problems.map((problem) => `${stack} ${name}: ${problem}`))
    if (!result.hasRecovered) await this.#stopCluster()
    return result
  }

  async #checkStoredData(cluster: Cluster): Promise<void> {
    try {
      this.#options.log(`${cluster.stack}: ${await checkStoredData(cluster)}`)
      await waitUntilStarted(cluster)
    } catch (error) {
      this.violations.push(`${cluster.stack}: ${messageOf(error).slice(0, 1_000)}`)
      await this.#stopCluster()
    }
  }

  async #startCluster(stack: Stack): Promise<Cluster> {
    const name = `${stack}-${++this.#clusters}`
    this.#options.log(`${timeOf(performance.now())} starting the cluster ${name}`)
    const cluster = await Cluster.start(stack, join(this.#options.dir, name), this.#ends)
    await waitUntilStarted(cluster)
    return cluster
  }

  async #stopCluster(): Promise<void> {
    await this.#ends.disposeAsync()
    this.#ends = new AsyncDisposableStack()
    this.#cluster = undefined
  }
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  const only = choiceFlag(flags, 'stack', STACKS)
  const stacks = only === undefined ? STACKS : [only]
  const seed = integerFlag(flags, 'seed', SEED, 0)
  const pairs = integerFlag(flags, 'pairs', quick ? 1 : PAIRS, 0)
  const wanted = flags['faults']?.split(',') ?? [...(quick ? QUICK : ['singles']), 'pairs']
  const select = (stack: Stack, word: string): Fault[][] => {
    if (word === 'pairs') return drawPairs(stack, seed, pairs)
    if (word === 'singles') return faultsOf(stack).map((fault) => [fault])
    const faults = word.split('+').map((part) => faultsOf(stack).find(({ name }) => name === part))
    return faults.every((fault) => fault !== undefined) ? [faults] : []
  }
  const unknown = wanted.find(
    (word) => word !== 'pairs' && stacks.every((stack) => select(stack, word).length === 0),
  )
  if (unknown !== undefined) {
    const names = new Set(stacks.flatMap(faultsOf).map(({ name }) => name))
    exitWithError('--faults', `unknown fault ${unknown}; available: singles, pairs, ${[...names].join(', ')}`)
  }
  return {
    plans: stacks.map((stack) => [stack, wanted.flatMap((word) => select(stack, word))] as const),
    readers: integerFlag(flags, 'readers', READERS),
    holdMs: 1_000 * integerFlag(flags, 'hold', 0, 0),
  }
}

const nameOf = (faults: readonly Fault[]): string => faults.map(({ name }) => name).join('+')
const describe = ({ fromMs, toMs, kind, text }: Failure): string =>
  `${timeOf(toMs)} ${kind} after ${Math.round(toMs - fromMs)} ms: ${text}`
