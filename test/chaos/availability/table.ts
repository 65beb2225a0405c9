/**
 * The availability rig: Drover must be at least as available as its two nodes behind HAProxy (P9). One cluster goes
 * through faults, singly and in pairs, with every checker on (docs/internals/chaos.md#availability).
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Context, type FaultTable, type Rig, servicesOf, type Stack } from '#test/chaos/chaos.ts'
import { counted } from '#test/chaos/hosts/judge.ts'
import { missingForNetwork } from '#test/chaos/hosts/network.ts'
import { injectViolations } from '#test/consistency/injected-violations.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { Cluster } from './cluster.ts'
import { checkStoredData } from './data-checks.ts'
import { drawPairs, type Fault, faultsOf } from './faults.ts'
import type { Failure } from './judge.ts'
import { timeOf, Trial, type TrialResult, waitUntilStarted } from './trial.ts'

export function availabilityTable(stack: Stack): FaultTable {
  return {
    name: `availability-${stack}`,
    faults: [...rowsOf(stack, 0).keys()],
    minutes: 28,
    missing: () => missingForNetwork() ?? needs('geth', 'haproxy', 'openssl', ...servicesOf(stack)).skip,
    async start(_, context) {
      const cluster = await Cluster.start(stack, context.dir, context.ends)
      await waitUntilStarted(cluster)
      return new AvailabilityRig(cluster, context)
    },
  }
}

function rowsOf(stack: Stack, seed: number): Map<string, readonly Fault[]> {
  const singles = faultsOf(stack).map((fault) => [fault.name, [fault]] as const)
  return new Map<string, readonly Fault[]>([
    ...singles.filter(([, [fault]]) => !fault.isLast),
    ...drawPairs(stack, seed, sized(8, 20)).map((pair, i) => [`pair-${i + 1}`, pair] as const),
    ...singles.filter(([, [fault]]) => fault.isLast),
  ])
}

class AvailabilityRig implements Rig {
  readonly #cluster: Cluster
  readonly #context: Context
  #hasUncheckedData = false

  constructor(cluster: Cluster, context: Context) {
    this.#cluster = cluster
    this.#context = context
  }

  async inject(row: string): Promise<string[]> {
    const faults = rowsOf(this.#cluster.stack, this.#context.seed).get(row) ?? assert.fail(row)
    if (faults.some(({ isLast }) => isLast)) await this.finish()
    else this.#hasUncheckedData = true
    const name = faults.map((fault) => fault.name).join('+')
    let result = await this.#runTrial(faults, name)
    // A busy machine causes timeouts too, so they count only if they recur.
    const onlyTimedOut = result.counted.length > 0 && result.counted.every(({ kind }) => kind === 'timeout')
    if (onlyTimedOut && result.problems.length === 0) result = await this.#runTrial(faults, `${name}.rerun`)
    const { outcome, problems, history } = result
    // The history checker must object to a clean history in which one response has been changed.
    const injected = outcome === 'served' && name === 'reorgs-only' ? injectViolations(history) : []
    return [
      ...problems,
      ...counted(result.counted, ({ kind, text }) => `${outcome}: ${kind}: ${text}`),
      ...injected.flatMap((one) => (one.isFound ? [] : `the history checker missed ${one.name}`)),
    ]
  }

  async finish(): Promise<void> {
    if (!this.#hasUncheckedData) return
    this.#hasUncheckedData = false
    this.#context.log(await checkStoredData(this.#cluster))
    await waitUntilStarted(this.#cluster)
  }

  async #runTrial(faults: readonly Fault[], name: string): Promise<TrialResult> {
    const { log, dir } = this.#context
    const result = await new Trial(this.#cluster).run(faults)
    const { outcome, exceptions, counts, drover, nodes, timeline, history } = result
    const failed = `${drover.length} failures at Drover and ${nodes.filter(({ kind }) => kind !== 'wrong').length} at the nodes`
    const served = `${counts.requests} requests and ${counts.receipts} receipts`
    log(`${name}: ${[outcome, ...exceptions, failed, served].join('; ')}`)
    const lines = [
      ...timeline,
      ...drover.map(describe),
      ...nodes.map((one) => `${describe(one)} (at the nodes)`),
    ]
    writeFileSync(join(dir, `${name}.txt`), `${lines.sort().join('\n')}\n`)
    if (result.counted.length > 0)
      writeFileSync(join(dir, `${name}.jsonl`), history.map((entry) => JSON.stringify(entry)).join('\n'))
    return result
  }
}

const describe = ({ fromMs, toMs, kind, text }: Failure): string =>
  `${timeOf(toMs)} ${kind} after ${Math.round(toMs - fromMs)} ms: ${text}`
