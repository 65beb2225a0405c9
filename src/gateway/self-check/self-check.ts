/**
 * The self-check: compares the replicas' answers with those of each node, and reports a difference.
 *
 * Each method and tracer has a few *examples*, which are templates of calls, and a *sample* is an example
 * filled with values from the chain. One gateway of a group goes through all examples in *rounds*, one call
 * at a time. A round starts over, at a faster pace, when a node has a new version or fork.
 *
 * A mismatch becomes a *finding*, and is reported, once it has recurred after a pause. It lasts until the
 * same call agrees. Nothing here changes how calls are routed.
 */
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'
import { allowsUnbounded, forwardingError } from '#gateway/calls/policy.ts'
import { isListed, mayBeUnbounded, type MethodLists } from '#gateway/forward/prefer-node.ts'
import type { Head } from '#gateway/head/head.ts'
import type { GatewayConditions, GatewayMetrics } from '#gateway/metrics.ts'
import type { Links } from '#gateway/routing/links.ts'
import { clientOf, fetchesState } from '#gateway/routing/members.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Random } from '#base/io/random.ts'
import type { GatewayGroup } from '#gateway/group/gateway-group.ts'
import { randomId } from '#ethereum/rpc/subscriptions/socket/socket-subscriptions.ts'
import type { Link } from '#cluster/link/client.ts'
import type { SelfCheckReport } from '#cluster/link/self-check-report.ts'
import type { Block } from '#ethereum/rpc/compare/example-calls.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import { Check } from './check.ts'
import { type Example, EXAMPLES, isTooOld, type Read, type Sample, Sampler } from './examples.ts'
import { describeMismatch, type Finding, Findings, type Suspect } from './findings.ts'
import { messageOf } from '#base/lib/fault.ts'
import { dependsOnHead } from '#ethereum/rpc/compare/calls.ts'
import { type EndpointLimits, withEndpointLimits } from '#ethereum/rpc/node-load/endpoint-limits.ts'
import { workloadOf } from '#ethereum/rpc/node-load/workload.ts'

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
/**
 * How long findings are kept after this gateway has stopped checking their node. That is long enough for the
 * master to restart, or for another coordinator to finish its first round.
 */
const HANDOVER_MS = 600_000
/**
 * How often an example is retried because the head moved during the comparison, which is common on a fast
 * chain.
 */
const TRIES_MAX = 8
/**
 * The most replicas that get each call. A few are enough to tell whether one is faulty or all differ from the
 * node.
 */
const REPLICAS_MAX = 3
/**
 * The number of newer calls that must agree to end a finding whose own call cannot be repeated. One is too
 * few, because most calls may lack the field that differed.
 */
const AGREEMENTS_MIN = 10
/**
 * The methods that a node other than geth computes in its own way (docs/reference/differences-from-geth.md).
 */
const CLIENT_SPECIFIC = [
  'eth_estimateGas',
  'eth_createAccessList',
  'eth_simulateV1',
  'eth_fillTransaction',
  'eth_blobBaseFee',
  'debug_trace*',
]
/**
 * The only methods that are checked at a dev node such as anvil, which has fields of its own, and changes its
 * state without a block.
 */
const AT_DEV_NODE = ['eth_getRawTransaction*', 'eth_getBlockTransactionCount*']

interface Deps {
  /** Returns the methods that the node should serve (`preferNode`), and those exempt from the self-check. */
  readonly lists: () => MethodLists
  readonly policy: ForwardLists
  /** False if another gateway of the group runs the self-check. */
  readonly isResponsible: () => boolean
  /** Returns true while the process is short of memory. No checks run meanwhile. */
  readonly isLowOnMemory: () => boolean
  readonly head: Pick<Head, 'served' | 'holders'>
  readonly links: Pick<Links, 'get' | 'members' | 'nameOf'>
  readonly settings: () => EndpointLimits
  readonly masters: Pick<MasterSelector, 'ordered'>
  readonly prng: Prng
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: GatewayMetrics
  readonly conditions: GatewayConditions
}

interface StartDeps extends Omit<Deps, 'lists' | 'isResponsible' | 'prng'> {
  readonly methodLists?: Deps['lists'] | undefined
  readonly group: Pick<GatewayGroup, 'status'> | undefined
  readonly random: Random
}

/** Starts the self-check, unless the gateway has no method lists. */
export function startSelfCheck(deps: StartDeps, scope: Scope): SelfCheck | undefined {
  const { methodLists: lists, group, random } = deps
  if (lists === undefined) return undefined

  const isResponsible = () => group?.status().isCoordinator ?? true
  const selfCheck = new SelfCheck({ ...deps, lists, isResponsible, prng: createPrng(randomId(random)) })
  scope.spawn('self-check', (signal) => selfCheck.run(signal))
  return selfCheck
}

/** One pass through all examples for one node. */
interface Round {
  readonly version: string | undefined
  fork: { readonly id: unknown; readonly readMs: number }
  pace: keyof typeof PACES
  /** When this gateway was last the one to check this node. */
  ownedMs: number
  /** The examples that are left. */
  queue: Example[]
  /** How often the next example has differed without a confirmation. */
  tries: number
  /** The call of the next example, if it has differed once. */
  suspect?: Suspect | undefined
}

class SelfCheck {
  readonly #deps: Deps
  readonly #findings: Findings
  readonly #sampler: Sampler
  /** The current round of each node, by the address of its master. */
  readonly #rounds = new Map<string, Round>()

  #checked = 0

  constructor(deps: Deps) {
    this.#deps = deps
    this.#findings = new Findings(deps)
    this.#sampler = new Sampler(deps.prng)
  }

  report(): SelfCheckReport {
    return { checked: this.#checked, differences: this.#findings.reports() }
  }

  /** Checks the nodes in turn until the signal aborts. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, masters, isResponsible, isLowOnMemory } = this.#deps

    let dueMs = clock.nowMs() + PAUSE_MS.idle
    for (;;) {
      // Wake up regularly during a long pause, so that a change of the method lists ends its findings promptly.
      await clock.sleep(Math.max(0, Math.min(dueMs - clock.nowMs(), PAUSE_MS.idle)), signal)
      this.#forgetObsolete()
      if (clock.nowMs() < dueMs) continue

      const nodes = isResponsible() && !isLowOnMemory() ? masters.ordered() : []
      const pauses: number[] = []
      for (const master of nodes) {
        if (this.#isCheckable(master)) pauses.push(await this.#step(master, signal))
      }
      dueMs = clock.nowMs() + (pauses.length === 0 ? PAUSE_MS.idle : Math.max(...pauses))
    }
  }

  /** Returns true if a master's node and some replica have the served head, and there is an example to compare. */
  #isCheckable(master: Link): boolean {
    const { head } = this.#deps
    const hasHead = (clientOf(master)?.number ?? -1) >= (head.served()?.head.number ?? Infinity)
    return hasHead && head.holders().length > 0 && EXAMPLES.some((example) => this.#isWanted(example, master))
  }

  /** Makes the next check of a node, and returns the pause that must follow it. */
  async #step(master: Link, signal: AbortSignal): Promise<number> {
    const check = new Check(master, this.#deps.clock, signal)

    try {
      await this.#checkNext(master, await this.#roundOf(master, check), check)
      this.#deps.log.recordJob?.('self-check', 'succeeded')
    } catch (error) {
      // Log any error other than an abort, because a faulty replica may return anything and must not stop the
      // gateway.
      signal.throwIfAborted()
      this.#deps.log.recordJob?.('self-check', 'failed')
      this.#deps.log.warn('a self-check failed', { error: messageOf(error) })
      check.cost.calls++
    }

    const { callMs, workFactor, minMs } = PACES[this.#rounds.get(master.address)?.pace ?? 'later']
    return Math.min(Math.max(minMs, check.cost.calls * callMs, check.cost.ms * workFactor), PAUSE_MS.max)
  }

  /** Drops the rounds of nodes that have not been checked for long, and the findings that no longer apply. */
  #forgetObsolete(): void {
    const { links, isResponsible, clock } = this.#deps
    for (const [address, round] of this.#rounds) {
      if (isResponsible() && links.members('master').includes(address)) round.ownedMs = clock.nowMs()
      else if (clock.nowMs() - round.ownedMs > HANDOVER_MS) this.#rounds.delete(address)
    }

    this.#findings.remove(
      ({ master, example }) => !this.#rounds.has(master) || !this.#isWanted(example, links.get(master)),
    )
  }

  /** Returns true if callers get the replicas' answer to an example, and it should equal this node's. */
  #isWanted(example: Example, master: Link | undefined): boolean {
    const { lists, policy } = this.#deps
    const { preferNode, skipSelfCheck } = lists()

    if (isListed(example, skipSelfCheck) || forwardingError(example, [policy]) !== undefined) return false
    if (master?.member.isDevNode && !isListed(example, AT_DEV_NODE)) return false
    if (clientOf(master)?.profile?.isOtherClient && isListed(example, CLIENT_SPECIFIC)) return false

    // Skip a method in `preferNode`, because its callers get the node's answer. Replicas still serve it if
    // the node cannot limit the call's work, and `policy` does not allow forwarding such calls.
    const mayGoToNode = !mayBeUnbounded(example) || allowsUnbounded([policy])
    return !(mayGoToNode && isListed(example, preferNode))
  }

  /**
   * Returns a node's current round. Starts a new one if the last is finished, or the node has a new version
   * or fork.
   */
  async #roundOf(master: Link, check: Check): Promise<Round> {
    const last = this.#rounds.get(master.address)
    const { version } = clientOf(master)?.profile ?? {}
    const nowMs = this.#deps.clock.nowMs()

    let fork = last?.fork
    if (fork === undefined || nowMs - fork.readMs >= FORK_POLL_MS) {
      const reply = await check.askNode({ method: 'eth_config', params: [] })
      const config = reply?.result as { readonly current?: { readonly forkId?: unknown } } | undefined
      fork = { id: config?.current?.forkId ?? fork?.id, readMs: nowMs }
    }

    const isUnchanged = last !== undefined && last.version === version && last.fork.id === fork.id
    if (isUnchanged && last.queue.length > 0) {
      last.fork = fork
      return last
    }

    // A new version of the node may have fixed a difference, so let a single agreement end each finding.
    if (last?.version !== version) {
      for (const example of EXAMPLES) {
        const finding = this.#findings.get(master.address, example)
        if (finding !== undefined) finding.agreements = AGREEMENTS_MIN
      }
    }

    // Check the examples with a finding first.
    const hasFinding = (example: Example) => this.#findings.get(master.address, example) !== undefined
    const queue = [...EXAMPLES.filter(hasFinding), ...EXAMPLES.filter((example) => !hasFinding(example))]
    const round: Round = {
      version,
      fork,
      queue,
      tries: 0,
      ownedMs: nowMs,
      pace: isUnchanged ? 'later' : 'firstRound',
    }
    this.#rounds.set(master.address, round)
    return round
  }

  /** Compares the next example of a round, and updates the findings. */
  async #checkNext(master: Link, round: Round, check: Check): Promise<void> {
    // Take the next example from the queue, and drop the unwanted ones that follow it.
    const { suspect, tries, queue, version } = round
    const example = queue.shift() as Example
    round.suspect = undefined
    round.tries = 0
    while (queue[0] !== undefined && !this.#isWanted(queue[0], master)) queue.shift()
    if (!this.#isWanted(example, master)) return

    const repeatAfterPause = (next: Suspect | undefined): void => {
      round.queue = [example, ...queue]
      round.suspect = next
      round.tries = tries + 1
    }

    // Repeat the call that has differed before, if there is one. The outcome `moved` means that the head may
    // have moved between the replies, so that their difference proves nothing.
    const finding = this.#findings.get(master.address, example)
    const earlier = suspect ?? finding
    const { sample, outcome } = await this.#observe(example, earlier, check)
    if (outcome === 'moved' && tries < TRIES_MAX) repeatAfterPause(suspect)
    if (sample === undefined || outcome === undefined || outcome === 'moved') return

    this.#checked++
    this.#deps.metrics.selfChecks.add(1, { outcome: outcome === 'same' ? 'same' : 'different' })
    if (outcome === 'same') {
      if (finding !== undefined) this.#noteAgreement(finding, sample)
      return
    }

    // Report a mismatch only once it has recurred.
    const seen = { sample: { ...sample, call: outcome.call }, replicas: outcome.replicas }
    if (earlier === undefined) return repeatAfterPause(seen)
    const report = describeMismatch(outcome, `${master.member.name} (${version || 'unknown version'})`)
    this.#findings.set({ ...seen, master: master.address, example, report, agreements: 0 })
  }

  /** Ends a finding once the call that differed agrees, or enough newer calls have agreed. */
  #noteAgreement(finding: Finding, sample: Sample): void {
    const isSameCall = sample === finding.sample && !dependsOnHead(sample.call)
    if (!isSameCall) finding.agreements++
    if (isSameCall || finding.agreements >= AGREEMENTS_MIN) this.#findings.remove((one) => one === finding)
  }

  /** Repeats a call that has differed. If there is none, or it proves nothing any more, compares a new one. */
  async #observe(example: Example, earlier: Suspect | undefined, check: Check) {
    const again = earlier && (await this.#compare(earlier.sample, earlier.replicas, check))
    if (again !== undefined) return { sample: earlier?.sample, outcome: again }

    const head = this.#deps.head.served()?.head.number ?? 0
    const sample = await this.#sampler.sample(example, head, this.#reader(check))
    return { sample, outcome: sample && (await this.#compare(sample, earlier?.replicas ?? [], check)) }
  }

  /**
   * Compares one sample. Returns undefined if its block is too old, or was reorged out.
   *
   * @param suspects the names of replicas that must be among those asked, if they are serving
   */
  async #compare({ call, block }: Sample, suspects: readonly string[], check: Check) {
    const head = this.#deps.head.served()
    if (head === undefined || isTooOld(call, head.head.number - Number(block.number))) return undefined

    const { links, settings } = this.#deps
    const drawn = this.#pickReplicas(partReadBy(call.method, call.params), suspects)

    // Have at most one replica without the full state execute the call, because each would fetch the same
    // proofs.
    const fetching = workloadOf(call) === 'read' ? [] : drawn.filter(fetchesState)
    const replicas = drawn.filter((replica) => fetching.indexOf(replica) < 1)

    const members = links.members('replica').map((address) => links.nameOf(address))
    const limited = { method: call.method, params: withEndpointLimits(call, settings()) }
    const outcome = await check.compare(limited, {
      head,
      replicas,
      suspects: suspects.filter((name) => members.includes(name)),
    })

    // Discard the outcome if the block was reorged out, because the replicas and the node delete it at
    // different times.
    const header = await this.#reader(check)('eth_getHeaderByNumber', block.number)
    return (header as Block | null | undefined)?.hash === block.hash ? outcome : undefined
  }

  /** Returns a function that reads chain data from one replica, at the served head. */
  #reader(check: Check): Read {
    const [replica] = this.#pickReplicas('index', [])
    return async (method, ...params) => {
      const head = this.#deps.head.served()
      return replica && head && (await check.askReplica(replica, { method, params }, head))?.result
    }
  }

  /**
   * Picks a few replicas that have the served head and store `part` (the state, or the index of transactions
   * and logs). Returns a link to one RPC thread of each. A complete replica comes first if there is one, then
   * the `suspects`, and then others at random.
   */
  #pickReplicas(part: NeededPart, suspects: readonly string[]): Link[] {
    const { head, links, prng } = this.#deps
    const streams = head.holders().flatMap((address) => links.get(address) ?? [])
    const able = streams.filter(({ member }) => covers(member.holds ?? 'all', part))

    const drawn = [...Map.groupBy(able, ({ group }) => group).values()]
      .map((ofReplica) => prng.pick(ofReplica))
      .map((link) => ({ link, rank: suspects.includes(link.member.name) ? -1 : prng.unit() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ link }) => link)

    const complete = drawn.filter((link) => !fetchesState(link)).slice(0, 1)
    return [...new Set([...complete, ...drawn])].slice(0, REPLICAS_MAX)
  }
}
