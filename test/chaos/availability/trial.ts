/**
 * Runs one fault, or one pair, on a cluster that is well, with the same callers on Drover and on the nodes.
 *
 * The fault is held until every caller has been served or one has failed, and `drover status` agrees with the truth. It is
 * then healed, and the callers go on until the replicas serve the head again.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { messageOf } from '#base/lib/fault.ts'
import { HeadWatch } from '#test/chaos/head-watch.ts'
import { describeStatus, isWell } from '#test/chaos/hosts/trial.ts'
import type { Entry } from '#test/consistency/checker.ts'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import { scaled } from '#test/support/wait.ts'
import { RISE_MS, type Scene } from './actions.ts'
import { Callers, TIMEOUT_MS } from './callers.ts'
import { type Cluster, until } from './cluster.ts'
import { checkReplicas } from './data-checks.ts'
import { castOf, type Fault } from './faults.ts'
import {
  contradictionIn,
  exceptionsOf,
  type Impairment,
  judge,
  type Judgement,
  type Machine,
  MACHINES,
  NODE_MACHINES,
  type Observations,
  type Truth,
} from './judge.ts'

/** The time for which the status may lag behind a fault or a recovery. */
const STATUS_MS = scaled(40_000)
const RECOVERY_MS = scaled(120_000)
/** An exception lasts this much longer than its cause: members redial, a group forms, and HAProxy notices. */
const AFTERMATH_MS = 3_000 + RISE_MS
/** The fault must have lasted this long before a caller's success shows that it is harmless. */
const ONSET_MS = 1_000
const SAMPLE_MS = 100
const POLL_MS = 500
const READERS = 4

export interface TrialResult extends Judgement, Pick<Observations, 'drover' | 'nodes'> {
  /** The findings of the checkers of status, recovery and data. */
  readonly problems: readonly string[]
  readonly counts: Callers['counts']
  readonly history: readonly Entry[]
  /** Each step and each status, with its time. */
  readonly timeline: readonly string[]
}

export class Trial {
  readonly #cluster: Cluster
  readonly #drover: Callers
  readonly #nodes: Callers
  readonly #bystanders: Callers[] = []
  readonly #exceptions: Observations['exceptions'][number][] = []
  readonly #impaired = new Set<Impairment>()
  readonly #problems: string[] = []
  readonly #timeline: string[] = []

  constructor(cluster: Cluster) {
    this.#cluster = cluster
    this.#drover = new Callers(cluster.endpoint('drover'), cluster.chain, READERS)
    this.#nodes = new Callers(cluster.endpoint('nodes'), cluster.chain, READERS)
  }

  async run(faults: readonly Fault[]): Promise<TrialResult> {
    const cluster = this.#cluster
    const healing: (() => unknown)[] = []
    const scene: Scene = {
      cluster,
      onHeal: (step) => void healing.push(step),
      forgetHead: (machine) => watches[MACHINES.indexOf(machine)]?.reset(),
      addBystander: (machine) =>
        void this.#bystanders.push(new Callers(cluster.endpoint(machine), cluster.chain, READERS)),
    }
    const watches = NODE_MACHINES.map(
      (name) => new HeadWatch(`${name}-replica`, cluster.url(name, 'replica'), POLL_MS),
    )
    const isStrict = faults.length === 1 && faults[0]?.isStrict
    const sampler = setInterval(() => this.#sample(), SAMPLE_MS)

    await this.#step('subscribe', () => until('the subscriptions', () => this.#drover.isSubscribed))
    for (const { name, inject } of faults) {
      const cast = await castOf(cluster)
      this.#note(JSON.stringify(cast))
      await this.#step(name, () => inject(scene, cast))
    }
    await this.#step('hold', () => this.#hold())
    await this.#step('heal', () => Promise.all(healing.map((step) => step())))
    const hasRecovered = await this.#step('recover', () => this.#recover())
    if (hasRecovered)
      await this.#step('compare', () =>
        Promise.all([checkReplicas(cluster), this.#drover.checkEvents((hash) => this.#wasHead(hash))]),
      )
    await Promise.all([this.#drover, this.#nodes, ...this.#bystanders, ...watches].map((one) => one.stop()))
    clearInterval(sampler)

    const { failures: drover, counts, history } = this.#drover
    const nodes = this.#nodes.failures
    const bystander = this.#bystanders.flatMap(({ failures }) => failures)
    const judgement = judge({ drover, nodes, bystander, exceptions: isStrict ? [] : this.#exceptions })
    const problems = [...this.#problems, ...watches.flatMap(({ violations }) => violations.slice(0, 1))]
    return { ...judgement, drover, nodes, problems, counts, history, timeline: this.#timeline }
  }

  /** Runs a step, and returns false if it has failed. */
  async #step(name: string, step: () => unknown): Promise<boolean> {
    this.#note(`${name}, at block ${this.#cluster.chain.height}`)
    try {
      await step()
      return true
    } catch (error) {
      this.#problems.push(`${name}: ${messageOf(error).slice(0, 1_000)}`)
      return false
    }
  }

  #note(text: string): void {
    this.#timeline.push(`${timeOf(performance.now())} ${text}`)
  }

  #sample(): void {
    const { impairments, stack } = this.#cluster
    const nowMs = performance.now()
    for (const one of impairments) this.#impaired.add(one)
    for (const exception of exceptionsOf(impairments, stack))
      this.#exceptions.push({ exception, fromMs: nowMs - SAMPLE_MS, toMs: nowMs + AFTERMATH_MS })
  }

  async #hold(): Promise<void> {
    const { impairments, stack } = this.#cluster
    const faultMs = performance.now()
    await sleep(ONSET_MS)
    // What follows an exception that has ended must be seen too.
    if (exceptionsOf(impairments, stack).length === 0 && this.#exceptions.length > 0)
      await until('the callers to be served', () => this.#drover.waitingSince(faultMs).length === 0)
    await this.#observeCallers(faultMs + ONSET_MS)
    for (let isLate = false; ;) {
      isLate = performance.now() > faultMs + STATUS_MS
      const { contradiction } = await this.#compareStatus()
      if (contradiction === undefined) return
      if (isLate) throw new Error(`status says ${contradiction}`)
    }
  }

  /** Waits until every caller has been served since `sinceMs`, or one has failed. */
  async #observeCallers(sinceMs: number): Promise<Truth['callers']> {
    const callers = this.#drover
    const isDecided = () => callers.hasFailedSince(sinceMs) || callers.waitingSince(sinceMs).length === 0
    return until('the callers', isDecided, 3 * TIMEOUT_MS).then(
      () => (callers.hasFailedSince(sinceMs) ? 'failing' : 'served'),
      () => 'unknown',
    )
  }

  async #compareStatus(): Promise<{
    status: ClusterStatus | string
    contradiction: string | undefined
    truth: Truth
  }> {
    const cluster = this.#cluster
    const sinceMs = performance.now()
    const [before, status, callers] = await Promise.all([
      cluster.unready(),
      readStatus(cluster),
      this.#observeCallers(sinceMs),
    ])
    const isOk = typeof status !== 'string' && status.verdict.level === 'ok'
    const unready = isOk ? (await cluster.unready()).filter((id) => before.includes(id)) : before
    const truth = { callers, unready }
    this.#note(`${JSON.stringify(truth)} ${describe(status)}`)
    return {
      status,
      truth,
      contradiction: typeof status === 'string' ? status : contradictionIn(status, truth),
    }
  }

  async #recover(): Promise<void> {
    const endMs = performance.now() + RECOVERY_MS
    await waitUntilReady(this.#cluster)
    const readyMs = performance.now()
    for (;;) {
      const isLate = performance.now() > readyMs + STATUS_MS
      const { status, truth, contradiction } = await this.#compareStatus()
      if (contradiction !== undefined && isLate) throw new Error(`status says ${contradiction}`)
      if (!contradiction && truth.callers === 'served' && typeof status !== 'string' && isWell(status)) break
      if (performance.now() > endMs) throw new Error(`callers are ${truth.callers}: ${describe(status)}`)
    }
    await sleep(Math.max(0, readyMs + RISE_MS - performance.now()))
  }

  /** A node that was down skips heads. That excuses a missing one only if the other node's master was down too. */
  #wasHead(hash: Hex): boolean {
    const intact = NODE_MACHINES.filter((name) => !this.#impaired.has(`${name} node down`))
    const hasMaster = intact.some((name) => !this.#impaired.has(`${name} master down`))
    return (hasMaster ? intact : NODE_MACHINES).every((name) => this.#cluster.node(name).headAtMs.has(hash))
  }
}

/** Waits until a new cluster serves through HAProxy, and its replicas and masters have copied the state. */
export async function waitUntilStarted(cluster: Cluster): Promise<void> {
  const hasState = (name: Machine) => cluster.log(name).includes('proving blocks on the local store')
  await until('the members to copy the state', () => NODE_MACHINES.every(hasState), 2 * RECOVERY_MS)
  await waitUntilReady(cluster)
  await sleep(RISE_MS)
}

async function waitUntilReady(cluster: Cluster): Promise<void> {
  for (const endMs = performance.now() + RECOVERY_MS; ; await sleep(POLL_MS)) {
    const unready = await cluster.unready()
    if (unready.length === 0) return
    if (performance.now() > endMs) throw new Error(`not ready: ${unready.join(', ')}`)
  }
}

/** Runs `drover status`. Returns its error if it printed no status. */
async function readStatus(cluster: Cluster): Promise<ClusterStatus | string> {
  const { stdout, stderr, code } = await cluster.command('node2', 'status', '--json')
  return stdout.startsWith('{')
    ? (JSON.parse(stdout) as ClusterStatus)
    : `nothing (exit code ${code}): ${stderr.trim()}`
}

const describe = (status: ClusterStatus | string): string =>
  typeof status === 'string' ? status : describeStatus(status)

/** Formats a `performance.now()` in UTC, like the logs. */
export const timeOf = (atMs: number): string =>
  new Date(performance.timeOrigin + atMs).toISOString().slice(11, 23)
