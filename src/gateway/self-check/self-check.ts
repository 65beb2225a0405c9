/**
 * The self-check: compares the replicas' answers with those of the nodes, so that gateways stop serving what differs.
 *
 * Each method and tracer has a few *examples*, which are templates of calls, and a *sample* is an example
 * filled with values from the chain. One worker of one gateway of a group goes through all examples in *rounds*, one call
 * at a time. A round starts over, at a faster pace, when a node has a new version or fork.
 *
 * A mismatch becomes a *finding* (findings.ts) once it has recurred after a pause, and lasts until its rechecks
 * agree (cluster/link/findings/recurrence.ts). Anyone can mine a transaction that a sample then runs. So the finding
 * of such a sample covers only its *subject*, except while *controls*, samples of other transactions, differ too.
 */
import { allowsUnbounded, forwardingError } from '#gateway/calls/policy.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'
import { isListed, mayBeUnbounded, type MethodLists } from '#gateway/forward/prefer-node.ts'
import type { GroupView } from '#gateway/head/head.ts'
import { clientOf } from '#gateway/routing/members.ts'
import type { Logger } from '#base/io/logger.ts'
import { messageOf } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { Scope } from '#base/lib/scope.ts'
import { accuseReplica } from '#cluster/link/accuse.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Finding } from '#cluster/link/findings/finding-set.ts'
import { Recurrence } from '#cluster/link/findings/recurrence.ts'
import type { SelfCheckReport } from '#cluster/link/self-check-report.ts'
import type { DialDeps } from '#cluster/net/dial.ts'
import { dependsOnHead } from '#ethereum/rpc/compare/calls.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import { randomId } from '#ethereum/rpc/subscriptions/socket/socket-subscriptions.ts'
import type { Check } from './check.ts'
import {
  Comparison,
  type ComparisonDeps,
  isComparable,
  type Observation,
  type Outcome,
} from './comparison.ts'
import { describeDifference } from './describe.ts'
import { atHead, type Example, EXAMPLES, EXAMPLES_BY_ID, idOf, Sampler, subjectsOf } from './examples.ts'
import { type Difference, Findings, type FindingsDeps } from './findings.ts'

/**
 * The length of the pause after a check. It is the longest of `minMs`, `callMs` for each call to a node, and
 * `workFactor` times the node's response time.
 */
const PACES = {
  firstRound: { callMs: 1_100, workFactor: 10, minMs: 100 },
  later: { callMs: 3_000, workFactor: 100, minMs: 500 },
}
/** The pause while there is nothing to check, and the longest pause. */
const PAUSE_MS = { idle: 1_000, max: 300_000 }
/** How often each node's fork id is read. */
const FORK_POLL_MS = 30_000
/** How long a finding outlasts the replicas that it names, so that a restart does not clear them. */
const DEPARTED_MS = 600_000
/**
 * How often an example is compared again without a clear outcome, as when the head moves during the comparison,
 * which is common on a fast chain.
 */
const TRIES_MAX = 8
/** The most controls of one sample. Their majority decides. */
const CONTROLS_MAX = 3

type Deps = Omit<ComparisonDeps, 'prng' | 'recurrence'> &
  Pick<FindingsDeps, 'conditions'> &
  DialDeps & {
    readonly methodLists?: (() => MethodLists) | undefined
    readonly options: ForwardLists & { readonly id: string; readonly secret: string | undefined }
    readonly group: GroupView | undefined
    readonly worker?: { readonly isFirst: boolean } | undefined
    /** Returns true while the process is short of memory. No checks run meanwhile. */
    readonly isLowOnMemory: () => boolean
    readonly masters: Pick<MasterSelector, 'current'>
    readonly log: Logger
  }

/** Starts the self-check, unless the gateway has no method lists. */
export function startSelfCheck(deps: Deps, scope: Scope): SelfCheck | undefined {
  return deps.methodLists && new SelfCheck(deps, deps.methodLists, scope)
}

/** What identifies the behaviour of a node. */
interface Node {
  readonly version: string | undefined
  readonly forkId: unknown
  readonly forkReadMs: number
}

/** An example that is compared again after a pause. `seen` is set if it has differed. */
interface Repetition {
  readonly example: Example
  readonly seen: Observation | undefined
  readonly tries: number
}

class SelfCheck {
  readonly findings: Findings
  readonly #deps: Deps & ComparisonDeps
  readonly #lists: () => MethodLists
  readonly #scope: Scope
  readonly #recurrence: Recurrence<Difference>
  readonly #sampler: Sampler
  /** The nodes by the address of their master. */
  readonly #nodes = new Map<string, Node>()
  /** When each finding was first seen to name no member, by its key. */
  readonly #departedMs = new Map<string, number>()

  /** The examples that are left in this round. */
  #queue: Example[] = []
  #pace: keyof typeof PACES = 'firstRound'
  #repetition: Repetition | undefined
  #wasRecheck = false
  #checked = 0

  constructor(deps: Deps, lists: () => MethodLists, scope: Scope) {
    const prng = createPrng(randomId(deps.random))
    this.findings = new Findings({ ...deps, lists, isWanted: (example) => this.#isWanted(example) }, scope)
    this.#recurrence = new Recurrence(this.findings.set, deps.clock)
    this.#sampler = new Sampler(prng)
    this.#deps = { ...deps, prng, recurrence: this.#recurrence }
    this.#lists = lists
    this.#scope = scope
    scope.spawn('self-check', (signal) => this.#run(signal))
  }

  report(): SelfCheckReport {
    return { checked: this.#checked, differences: this.findings.reports() }
  }

  async #run(signal: AbortSignal): Promise<void> {
    const { clock, head, masters, group, worker, isLowOnMemory } = this.#deps

    for (let pauseMs = PAUSE_MS.idle; ;) {
      await clock.sleep(pauseMs, signal)

      const isResponsible = worker?.isFirst !== false && (group?.status().isCoordinator ?? true)
      const nodes = isResponsible && !isLowOnMemory() && head.holders().length > 0 ? masters.current() : []
      const hasWork = nodes.length > 0 && EXAMPLES.some((example) => this.#isCheckable(example, nodes))
      pauseMs = hasWork ? await this.#step(nodes, signal) : PAUSE_MS.idle
    }
  }

  /** Makes the next check, and returns the pause that must follow it. */
  async #step(nodes: readonly Link[], signal: AbortSignal): Promise<number> {
    const { log } = this.#deps
    const comparison = new Comparison(nodes, this.#deps, signal)
    let minCalls = 0

    try {
      await Promise.all(comparison.checks.map((check) => this.#followNode(check)))
      await this.#checkNext(comparison, nodes)
      log.recordJob?.('self-check', 'succeeded')
    } catch (error) {
      // Log any error other than an abort, because a faulty replica may return anything and must not stop the
      // gateway.
      signal.throwIfAborted()
      log.recordJob?.('self-check', 'failed')
      log.warn('a self-check failed', { error: messageOf(error) })
      minCalls = 1
    }
    this.#checked += comparison.compared

    const { callMs, workFactor, minMs } = PACES[this.#pace]
    const pauses = comparison.checks.flatMap(({ cost }) => [cost.calls * callMs, cost.ms * workFactor])
    return Math.min(Math.max(minMs, minCalls * callMs, ...pauses), PAUSE_MS.max)
  }

  /** Returns true if callers would get the replicas' answer to an example, and the operator wants it checked. */
  #isWanted(example: Example): boolean {
    const { options } = this.#deps
    const { preferNode, skipSelfCheck } = this.#lists()
    if (isListed(example, skipSelfCheck) || forwardingError(example, [options]) !== undefined) return false

    // Skip a method in `preferNode`, because its callers get the node's answer. Replicas still serve it if
    // the node cannot limit the call's work, and the options do not allow forwarding such calls.
    const mayGoToNode = !mayBeUnbounded(example) || allowsUnbounded([options])
    return !(mayGoToNode && isListed(example, preferNode))
  }

  #isCheckable(example: Example | undefined, nodes: readonly Link[]): boolean {
    return (
      example !== undefined && this.#isWanted(example) && nodes.some((node) => isComparable(example, node))
    )
  }

  /** Starts a new round if a node is new, or has a new version or fork. */
  async #followNode(check: Check): Promise<void> {
    const { clock, links } = this.#deps
    const { address } = check.master
    const last = this.#nodes.get(address)

    let { forkId, forkReadMs = -Infinity } = last ?? {}
    if (clock.nowMs() - forkReadMs >= FORK_POLL_MS) {
      forkReadMs = clock.nowMs()
      const reply = await check.askNode({ method: 'eth_config', params: [] })
      const config = reply?.result as { readonly current?: { readonly forkId?: unknown } } | undefined
      forkId = config?.current?.forkId ?? forkId
    }

    const version = clientOf(check.master)?.profile?.version
    this.#nodes.set(address, { version, forkId, forkReadMs })
    if (last !== undefined && last.version === version && last.forkId === forkId) return

    this.#queue = [...EXAMPLES]
    this.#pace = 'firstRound'
    for (const known of this.#nodes.keys())
      if (!links.members('master').includes(known)) this.#nodes.delete(known)
  }

  /** Repeats an example, rechecks a finding or continues the round. Rechecks get at most every other step. */
  async #checkNext(comparison: Comparison, nodes: readonly Link[]): Promise<void> {
    const repetition = this.#repetition
    this.#repetition = undefined
    if (repetition !== undefined) return this.#checkExample(repetition, comparison)

    const isCheckable = ({ example }: Difference) => this.#isCheckable(EXAMPLES_BY_ID.get(example), nodes)
    const finding = this.#wasRecheck ? undefined : this.#recurrence.nextRecheck(isCheckable)
    this.#wasRecheck = finding !== undefined
    if (finding !== undefined) return this.#recheck(finding, comparison)

    if (this.#queue.length === 0) {
      this.#queue = [...EXAMPLES]
      this.#pace = 'later'
    }

    // Leave an example with a finding to the rechecks.
    for (let example = this.#queue.shift(); example !== undefined; example = this.#queue.shift()) {
      if (this.#isCheckable(example, nodes) && this.findings.set.get(idOf(example)) === undefined)
        return this.#checkExample({ example, seen: undefined, tries: 0 }, comparison)
    }
  }

  /** Compares the sample that has differed, or else a new one. Makes a finding of a difference that recurs. */
  async #checkExample({ example, seen, tries }: Repetition, comparison: Comparison): Promise<void> {
    const outcome =
      (seen && (await comparison.compare(example, seen.sample, seen.replicas))) ??
      (await this.#compareNew(example, seen?.replicas, comparison))
    if (outcome === undefined || outcome === 'same') return

    if (outcome !== 'retry' && seen !== undefined && isSameBlame(outcome, seen))
      return this.#widenAndAdd(outcome, comparison)
    if (tries < TRIES_MAX)
      this.#repetition = { example, seen: outcome === 'retry' ? seen : outcome, tries: tries + 1 }
  }

  async #compareNew(
    example: Example,
    suspects: readonly string[] | undefined,
    comparison: Comparison,
  ): Promise<Outcome> {
    const head = this.#deps.head.served()?.head.number ?? 0
    const sample = await this.#sampler.sample(example, head, comparison.read)
    return sample && comparison.compare(example, sample, suspects)
  }

  /** Makes a finding of a difference that has recurred. */
  async #widenAndAdd(seen: Observation, comparison: Comparison): Promise<void> {
    const { example } = seen
    const subjects = subjectsOfCluster(seen)
    if (subjects === undefined) return this.#add(seen, undefined)

    // Without a control, cover a trace's method or tracer. Calls have an example that no sender chooses.
    const controls = await this.#compareControls(example, subjects, comparison)
    const different = controls.filter((outcome) => typeof outcome === 'object' && !outcome.isDisputed)
    const isWide =
      controls.length === 0
        ? methodOf(example.method)?.workload === 'replay'
        : 2 * different.length > controls.length
    this.#add(seen, isWide ? undefined : subjects)
  }

  /** Adds a finding, which covers only `subjects` if they are given. */
  #add(seen: Observation, subjects: readonly string[] | undefined): void {
    const { example, isDisputed } = seen
    const evidence = describeDifference(seen, subjects)

    // A narrow finding takes the place of the example's own.
    const { set } = this.findings
    if (subjects !== undefined) set.end([idOf(example)])
    const key = [idOf(example), ...(subjects ?? [])].join(' ')
    set.add({ key, kind: subjects === undefined ? 'example' : 'subject', evidence })

    this.#deps.log.warn('the self-check has found a difference', { ...evidence.report })
    if (!isDisputed) this.#accuse(seen)
  }

  /** Compares a few samples of an example that have none of these subjects. */
  async #compareControls(
    example: Example,
    subjects: readonly string[],
    comparison: Comparison,
  ): Promise<Outcome[]> {
    const head = this.#deps.head.served()?.head.number ?? 0
    const outcomes: Outcome[] = []
    for await (const control of this.#sampler.controls(example, { subjects, head }, comparison.read))
      if (outcomes.push(await comparison.compare(example, control)) === CONTROLS_MAX) break
    return outcomes
  }

  /**
   * Limits a wide finding to the subjects of its sample if all controls agree. Otherwise a sender who has filled a few
   * blocks would keep a method at the nodes for as long as its own call differs.
   */
  async #narrow(seen: Observation, comparison: Comparison): Promise<void> {
    const subjects = subjectsOfCluster(seen)
    if (subjects === undefined) return

    const controls = await this.#compareControls(seen.example, subjects, comparison)
    if (controls.length === CONTROLS_MAX && controls.every((outcome) => outcome === 'same'))
      this.#add(seen, subjects)
  }

  /** Has the replicas check their state root, if a wrong value in it may explain the difference. */
  #accuse({ example, mismatch, replicas }: Observation): void {
    const { data, costClass } = methodOf(example.method) ?? {}
    const isStateValue = data === 'state' && costClass === 'light'
    const dependsOnState = data === 'state' || data === 'all'
    if (!isStateValue && !(dependsOnState && replicas.length > 0)) return

    const { id: name, secret } = this.#deps.options
    const reason = `its result of ${example.method} differs from the nodes'`
    for (const { group: address } of mismatch.differing)
      this.#scope.spawn('accuse a replica', async (signal) => {
        await accuseReplica({ address, role: 'gateway', name, secret, reason }, this.#deps, signal)
      })
  }

  /** Repeats the call of a finding. If it proves nothing any more, compares a newer one. */
  async #recheck({ key, evidence: difference }: Finding<Difference>, comparison: Comparison): Promise<void> {
    const { sample, isDisputed, report } = difference
    const example = EXAMPLES_BY_ID.get(difference.example) as Example
    if (this.#hasDeparted(key, report.replicas)) return this.findings.set.end([key])

    const again = sample && (await comparison.compare(example, sample, report.replicas))
    const outcome = again ?? (await this.#compareNewer(example, difference, comparison))

    // A finding no longer holds once any node agrees with the replicas.
    const seen = typeof outcome === 'object' ? outcome : undefined
    const agrees = outcome === 'same' || (seen?.isDisputed === true && !isDisputed)
    const isExact = again !== undefined && !dependsOnHead(example)
    if (agrees) this.#recurrence.noteRecheck(key, isExact ? 'exact' : 'newer')
    else if (seen !== undefined) this.#recurrence.noteRecheck(key, 'none')

    if (seen === undefined || agrees) return

    // Treat it as a new mismatch if other replicas or nodes now differ.
    if (!isSameBlame(seen, { isDisputed, replicas: report.replicas }))
      this.#repetition = { example, seen, tries: 0 }
    else if (difference.subjects === undefined) await this.#narrow(seen, comparison)
  }

  /** Compares a finding's call at the head if it reads state, and otherwise a new sample that it covers. */
  async #compareNewer(example: Example, difference: Difference, comparison: Comparison): Promise<Outcome> {
    const { sample, subjects, report } = difference
    const head = this.#deps.head.served()?.head
    const moved = sample && head && atHead(sample, head)
    if (moved !== undefined) return comparison.compare(example, moved, report.replicas)
    return subjects === undefined ? this.#compareNew(example, report.replicas, comparison) : undefined
  }

  /** Returns true if a finding names a replica that has not been a member for long. */
  #hasDeparted(key: string, replicas: readonly string[]): boolean {
    const { links, clock } = this.#deps
    const members = links.members('replica').map((address) => links.nameOf(address))
    const sinceMs = this.#departedMs.get(key) ?? clock.nowMs()
    const isMissing = replicas.some((name) => !members.includes(name))
    const hasDeparted = isMissing && clock.nowMs() >= sinceMs + DEPARTED_MS

    if (isMissing && !hasDeparted) this.#departedMs.set(key, sinceMs)
    else this.#departedMs.delete(key)
    return hasDeparted
  }
}

/** Returns the subjects of a sample, unless it has none, or its difference is the fault of single members. */
function subjectsOfCluster({ example, sample, isDisputed, replicas }: Observation): string[] | undefined {
  return isDisputed || replicas.length > 0 ? undefined : subjectsOf(example, sample)
}

/** Returns true if two differences are the fault of the same members. */
function isSameBlame(a: Observation, b: Pick<Observation, 'isDisputed' | 'replicas'>): boolean {
  return a.isDisputed === b.isDisputed && a.replicas.join() === b.replicas.join()
}
