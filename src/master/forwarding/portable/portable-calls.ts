/**
 * The master's part of portable calls (docs/internals/portable-calls.md). It tests at its node that Drover's
 * EVM executes calls as the node does, and keeps the outcomes for all replicas.
 *
 * - A *probe* runs a fixed set of test calls at one block. The result is that block's *profile*: the opcodes
 *   and prices that the node has confirmed. The profile's *fingerprint* is a hash of that behaviour and of the
 *   node's version. All other outcomes hold for one fingerprint only.
 * - A *confirmation* is a test call for details that the probe does not cover, such as a call to one system
 *   account. Each such detail is recorded as a *fact*, which is confirmed or has failed.
 * - A *sample* repeats a call that a replica has served. Replicas make findings of the differences, from which
 *   the master derives the *refuted* keys (refutations.ts). Calls with such a key go to the node.
 *
 * Replicas request confirmations and samples, which are both *checks*. They also poll for *reports*, which
 * list the new profiles, facts and refuted keys. While they do, the master probes each new head of its
 * node, in parallel with the proving of that block.
 *
 * All of this work has one budget (`budget.ts`), with a *share* for each kind. A check that exceeds it is not
 * made, and its call is forwarded to the node as usual.
 */
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import {
  type CallProfile,
  type CheckRequest,
  type Confirmation,
  FACT_MS,
  type Fact,
  PORTABLE_VERSION,
  type PortableReport,
  RENEWAL_MS,
  type ReportRequest,
  type Sample,
  type SampleOutcome,
} from '#ethereum/chain/call-profile.ts'
import { unmarked } from '#ethereum/chain/listed-profile.ts'
import { BORROWED_BLOCKS } from '#ethereum/evm/portable/guarded-block.ts'
import { rowsOf } from '#ethereum/evm/portable/probe.ts'
import { mayShareRules } from '#ethereum/evm/portable/profile.ts'
import { SUSPENDED } from '#ethereum/evm/portable/samples.ts'
import { paramsOf } from '#ethereum/evm/portable/program.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Random } from '#base/io/random.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { PortableSummary } from '#cluster/link/codec/master-status.ts'
import type { FindingSet } from '#cluster/link/findings/finding-set.ts'
import type { Refutation } from '#cluster/link/findings/refutation.ts'
import type { TrackedStatus } from '#master/forwarding/status-tracker.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import { Budget, type Share } from './budget.ts'
import { type Asks, compareSample } from './compare-sample.ts'
import {
  type Ask,
  type ClearResponse,
  firstDifferentRow,
  isEqual,
  type NodeCall,
  probeBlock,
  probeShortFirst,
  refusesSender,
  responseTo,
} from './node-checks.ts'
import type { PortablePolicy } from '#master/listing/policy.ts'
import { refutedKeys } from './refutations.ts'

/** What a probe costs in units of the budget, of which a cheap call costs one. */
const PROBE_UNITS = { full: 10, short: 6 }
/** Below this block time, many blocks have their parent's timestamp, so that the short probe is tried first. */
const SHORT_PROBE_BLOCK_MS = 750
/** What an estimate costs in calls, because the node runs it several times. */
const ESTIMATE_CALLS = 4
/** A check with more gas than this is charged to the share for costly work. */
const COSTLY_GAS = 5_000_000
/**
 * The pause before a failed probe is repeated. Probing also continues for this long after the last request
 * for a report.
 */
const PAUSE_MS = 5_000
/** The pause before a confirmation is repeated whose response has proven nothing. */
const UNCLEAR_MS = 60_000
/**
 * A block counts as being at the head if it is at most this far below the node's head, because replicas lag a
 * little.
 */
const HEAD_BLOCKS = 4
/** A node that lacks this many blocks below a sample's is syncing, so that other nodes decide without it. */
const SYNCING_BLOCKS = 64
/** How long a sample that has differed is reported as a condition. */
const ATTENTION_MS = 3_600_000
/**
 * How many of the newest profiles every new replica receives, and how many are kept for replicas that ask for
 * a certain block. The latter exceeds the default state history of 10,000 blocks.
 */
const PROFILES_MAX = { reported: 4_096, kept: 16_384 }
/**
 * How many facts are kept. A limit is needed because callers choose the keys. An evicted fact costs one check
 * when it is next used.
 */
const FACTS_MAX = 16_384
/** The faults of a probe which mean that the node has responded, but not with a profile. */
const REFUSALS: readonly FaultCode[] = ['master/client-error', 'evm/not-portable']

export interface PortableDeps {
  readonly call: NodeCall
  /** True while the node has no capacity to spare, such as when transactions wait for it. */
  readonly isBusy: () => boolean
  readonly isConnected: () => boolean
  readonly findings: FindingSet<Refutation>
  readonly policy: Pick<PortablePolicy, 'support' | 'complete' | 'forks'>
  /**
   * Returns the master's status. There, `clientChain` has the node's newest blocks, head first, and `profile`
   * is what the node supports, not the profile of a block.
   */
  readonly status: () =>
    | Pick<TrackedStatus, 'clientChain' | 'rules' | 'profile' | 'setCondition' | 'timestampOf'>
    | undefined
  /** Changes when the node may have been replaced. */
  readonly connectionId: () => number | undefined
  readonly clock: Clock
  readonly random: Random
  readonly metrics: Pick<MasterMetrics, 'portableChecks'>
}

interface Probe {
  /** The connection and the version of the node that it was sent to, and whether that node was listed. */
  readonly node: string | undefined
  readonly done: Promise<CallProfile | undefined>
  /** The time from which the probe may be repeated. Infinity unless it has failed. */
  retryMs: number
  profile?: CallProfile | undefined
  /** True if the node has responded to the probe, but not with a profile. */
  isRefused?: boolean
}

interface StoredFact {
  readonly sequence: number
  readonly isConfirmed: boolean
  readonly untilMs: number
}

/** Serves the replicas' requests for reports and checks. */
export class PortableCalls {
  readonly #deps: PortableDeps
  readonly #budget: Budget

  /** The probes by block hash. */
  readonly #probes = new LRUCache<string, Probe>({ max: PROFILES_MAX.kept })
  /** The profiles that reports carry, oldest first. */
  #profiles: { readonly sequence: number; readonly profile: CallProfile }[] = []
  /** The profile of the newest probed head, which has the current fingerprint. */
  #head: CallProfile | undefined
  /** The number of the first head that was probed. */
  #firstNumber: number | undefined

  /** The confirmations in flight, by their facts, so that replicas share them. */
  readonly #confirming = new Map<string, Promise<void>>()
  /** The facts by key. They are read only with `peek`, so that iteration yields the most recently written first. */
  readonly #facts = new LRUCache<string, StoredFact>({ max: FACTS_MAX })
  #refuted: readonly string[]
  /** The last sample that has differed at this node. */
  #difference: { readonly atMs: number; readonly text: string } | undefined

  /**
   * A random ID of this process. A replica's cursor, its position in the reports, includes it, so that a
   * cursor from before a restart is recognised.
   */
  #epoch: string | undefined
  /** Counts the changes that a report can carry. */
  #sequence = 0
  /** The sequence number of the last change to `#refuted`. */
  #refutedSequence = 0
  /** When a replica last asked for a report. */
  #askedMs = Number.NEGATIVE_INFINITY

  /** Why the last probe of a head has failed, if it has. */
  #problem: string | undefined
  /** How many samples have been compared. */
  #samples = 0

  constructor(deps: PortableDeps) {
    this.#deps = deps
    this.#budget = new Budget(deps.clock)

    const { findings } = deps
    this.#refuted = refutedKeys(findings.list())
    findings.watch(() => {
      this.#refuted = refutedKeys(findings.list())
      this.#refutedSequence = ++this.#sequence
      if (this.#refuted.length === 0) this.#difference = undefined
      this.#updateCondition()
    })
  }

  /**
   * Probes the node's head, unless that has been done or no replica needs it. Also probes one recent ancestor
   * that has no probe, because the node's head has passed over it.
   */
  probeHead(): void {
    if (this.#deps.clock.nowMs() > this.#askedMs + PAUSE_MS) return

    const { rules, clientChain } = this.#deps.status() ?? {}
    if (rules === undefined || clientChain === undefined) return

    const [head, ...ancestors] = clientChain.blocks
    void this.#profileAt(head)

    // Probe a skipped block before the node prunes its state. Ignore the blocks from before probing began.
    // Use only spare budget, so that the next head never waits.
    const first = this.#firstNumber ?? head.number
    const skipped = ancestors.find(({ number, hash }) => number > first && !this.#probes.has(hash))
    if (skipped !== undefined && this.#budget.hasSpare('probes')) void this.#profileAt(skipped, 'probes')
  }

  /** Returns what has changed since a replica's last report. */
  async report({ version, after, block, restored = [] }: ReportRequest): Promise<PortableReport> {
    const { clock, random } = this.#deps
    this.#epoch ??= toHex(random.bytes(8))
    const epoch = this.#epoch

    // Send a replica of another release only whether portable calls are off. It then forwards the calls at
    // blocks for which it has no profile.
    if (version !== PORTABLE_VERSION)
      return { cursor: { epoch, sequence: 0 }, isOff: this.#isOff(), profiles: [] }

    this.#askedMs = clock.nowMs()

    // Forget all outcomes if portable calls were turned off, and take over the profiles that the replica has
    // kept.
    if (this.#isOff() && this.#head !== undefined) this.#restart(undefined)
    this.#updateCondition()
    this.#restore(restored)

    // Start to probe the node's head, and wait for the profile of the block that the replica asks for, if
    // any.
    this.probeHead()
    const wanted = block && (await this.#reportOn(block))

    // Report what has changed since the replica's cursor. A cursor from another epoch gets everything.
    const since = after?.epoch === epoch ? after.sequence : -1
    const newer = this.#profiles.slice(this.#profiles.findLastIndex(({ sequence }) => sequence <= since) + 1)
    return {
      version,
      cursor: { epoch, sequence: this.#sequence },
      isOff: this.#isOff(),
      fingerprint: this.#head?.fingerprint,
      profiles: [...new Set([...newer.map(({ profile }) => profile), ...(wanted?.profiles ?? [])])],
      isUnprobeable: wanted?.isUnprobeable,
      facts: this.#factsSince(since),
      refuted: this.#refutedSequence > since ? this.#refuted : undefined,
    }
  }

  /**
   * Makes a check at the node. For a confirmation, returns what is then known of its facts, or nothing if the
   * replica's fingerprint is not the current one.
   */
  async check(request: CheckRequest): Promise<readonly Fact[] | SampleOutcome> {
    const { block, fingerprint, check } = request
    if (check.kind === 'sample') return this.#sample(check, request)
    if (!this.#isCurrent(fingerprint)) return []

    // Check the block's fingerprint, because the replica's profile may be from before the node was replaced.
    if ((await this.#profileAt(block))?.fingerprint !== fingerprint) return []

    // Run the confirmation unless all its facts are settled: failed, or confirmed and not yet due for
    // renewal. Also skip it if it has failed under `failureKey`, which records a failure that may be due to
    // the caller's own input, and so must not count against the facts.
    const isSettled = (key: string): boolean => {
      const [fact] = this.#factOf(key)
      return fact !== undefined && (!fact.isConfirmed || fact.ttlMs > RENEWAL_MS)
    }
    const { facts, failureKey, sender } = check
    const hasFailed = failureKey !== undefined && isSettled(failureKey)
    if (!hasFailed && !facts.every(isSettled)) await this.#confirmOnce(check, request)

    const keys = [...facts, failureKey, sender].filter((key) => key !== undefined)
    return this.#isCurrent(fingerprint) ? keys.flatMap((key) => this.#factOf(key)) : []
  }

  summary(): PortableSummary {
    const summary = { samples: this.#samples, problem: this.#problem, difference: this.#difference?.text }
    const support = this.#deps.policy.support()
    if (support.kind === 'off') return { ...summary, state: 'off', problem: undefined }
    if (support.kind === 'unlisted') return { ...summary, state: 'off', problem: support.reason }
    return { state: this.#refuted.includes(SUSPENDED) ? 'suspended' : 'on', ...summary }
  }

  /**
   * Returns the profile of a block that a replica needs. If the node refuses the probe, returns the profiles
   * of the few blocks below, one of which the replica can use in its place. `isUnprobeable` tells the replica
   * that the block will never get a profile with the current fingerprint.
   */
  async #reportOn(block: BlockRef): Promise<Pick<PortableReport, 'profiles' | 'isUnprobeable'>> {
    const own = await this.#profileAt(block)
    if (own !== undefined) {
      const isOld = block.number < (this.#head?.block.number ?? 0)
      return { profiles: [own], isUnprobeable: isOld && own.fingerprint !== this.#head?.fingerprint }
    }

    // Return nothing if the probe may still succeed later. The replica already has the newest profiles.
    if (!this.#probes.peek(block.hash)?.isRefused) return { profiles: [] }

    const canBeBorrowed = ({ block: { number } }: CallProfile): boolean =>
      number < block.number && number >= block.number - BORROWED_BLOCKS
    const profiles: CallProfile[] = []
    for (const { profile } of this.#probes.values()) {
      if (profile && canBeBorrowed(profile)) profiles.push(profile)
    }
    return { profiles, isUnprobeable: true }
  }

  /**
   * Stores the profiles that a replica has kept across this master's restart, if they have the current
   * fingerprint. They are used for older blocks, whose state the node may have pruned. A block at the head is
   * probed again.
   */
  #restore(profiles: readonly CallProfile[]): void {
    for (const profile of profiles) {
      const { block, fingerprint } = profile
      if (!this.#isCurrent(fingerprint) || this.#probes.peek(block.hash)?.profile !== undefined) continue
      this.#probes.set(block.hash, { node: undefined, done: Promise.resolve(profile), retryMs: 0, profile })
    }
  }

  #isOff(): boolean {
    return this.#deps.policy.support().kind === 'off'
  }

  /** Returns whether a fingerprint is that of the node's head. */
  #isCurrent(fingerprint: string): boolean {
    return fingerprint === this.#head?.fingerprint
  }

  /** Returns a list with the fact of a key, or an empty list if it is unknown or has expired. */
  #factOf(key: string): Fact[] {
    const { isConfirmed = false, untilMs = 0 } = this.#facts.peek(key) ?? {}
    const ttlMs = untilMs - this.#deps.clock.nowMs()
    return untilMs > 0 && ttlMs > 0 ? [{ key, isConfirmed, ttlMs }] : []
  }

  /** Returns the facts that have changed after a sequence number, oldest first. */
  #factsSince(since: number): Fact[] {
    const facts: Fact[] = []
    for (const [key, { sequence }] of this.#facts) {
      if (sequence <= since) break
      facts.push(...this.#factOf(key))
    }
    return facts.reverse()
  }

  #setFacts(keys: readonly string[], { isConfirmed, ttlMs }: Omit<Fact, 'key'>): void {
    const untilMs = this.#deps.clock.nowMs() + ttlMs
    for (const key of keys) this.#facts.set(key, { sequence: ++this.#sequence, isConfirmed, untilMs })
  }

  /**
   * Does the work of a check if the budget allows it. Each call to the node costs one unit, plus one for each
   * million gas. The first call is paid in advance, and the cost is corrected at the end.
   */
  async #withinBudget(
    { block, check, caller }: CheckRequest,
    share: Share,
    work: (asks: Asks) => Promise<void>,
  ): Promise<void> {
    const units = 1 + check.gas / 1e6
    const release = this.#spend(check.gas > COSTLY_GAS ? 'costly' : share, units, caller)
    if (release === undefined) return

    let calls = 0
    const askWith =
      (method: Parameters<NodeCall>[0], cost: number): Ask =>
      (program) => {
        calls += cost
        return this.#deps.call(method, paramsOf(program, block))
      }

    try {
      await work({ call: askWith('eth_call', 1), estimate: askWith('eth_estimateGas', ESTIMATE_CALLS) })
    } catch (error) {
      if (faultCode(error) === undefined) throw error
    } finally {
      release(units * (calls - 1))
    }
  }

  /**
   * Repeats a served call at the node. It does not wait for the probe of its block. If the block has no profile yet,
   * the replica has served the call with an earlier block's, and such calls need sampling most.
   */
  async #sample(sample: Sample, request: CheckRequest): Promise<SampleOutcome> {
    const { status, isConnected, clock, metrics } = this.#deps
    const { block, fingerprint, isRecheck } = request

    const nodeNumber = status()?.clientChain?.blocks[0].number ?? -Infinity
    if (!isConnected() || nodeNumber < block.number - SYNCING_BLOCKS) return { kind: 'unhealthy' }
    if (!this.#isCurrent(fingerprint)) return { kind: 'unclear' }

    let outcome: SampleOutcome = { kind: 'unclear' }
    await this.#withinBudget(request, isRecheck ? 'rechecks' : 'samples', async (asks) => {
      const { text, ...compared } = await compareSample(sample, asks, clock)
      if (!this.#isCurrent(fingerprint)) return
      outcome = compared
      if (isRecheck || (compared.kind !== 'same' && compared.kind !== 'different')) return

      metrics.portableChecks.add(1, { kind: 'sample', outcome: compared.kind })
      this.#samples++
      if (text === undefined) return
      this.#difference = { atMs: clock.nowMs(), text: `${text} at block ${block.number}` }
      this.#updateCondition()
    })
    return outcome
  }

  /** Makes a confirmation, or waits for the one with the same facts that is in flight. */
  #confirmOnce(check: Confirmation, request: CheckRequest): Promise<void> {
    const name = `${request.fingerprint} ${check.hasOtherCause && check.failureKey} ${check.facts.join()}`
    const running = this.#confirming.get(name)
    if (running !== undefined) return running

    const work = this.#withinBudget(request, 'confirmations', ({ call }) =>
      this.#confirm(check, request, call),
    )
    const started = work.finally(() => this.#confirming.delete(name))
    this.#confirming.set(name, started)
    return started
  }

  /**
   * Runs a confirmation at the node, and records its facts as confirmed or failed. A failure that the caller
   * could have caused is recorded under the check's `failureKey` instead, so that one caller's input cannot
   * fail the facts for all callers.
   */
  async #confirm(check: Confirmation, { fingerprint }: CheckRequest, ask: Ask): Promise<void> {
    const { clock, metrics } = this.#deps
    const { facts, sender, failureKey, hasOtherCause } = check

    const theirs = await responseTo(check, ask, clock)
    if (theirs.kind === 'transient' || !this.#isCurrent(fingerprint)) return

    // An error may be the node's limit or policy for one input, so it does not count against the facts.
    const hasRun = theirs.kind === 'result' || theirs.kind === 'revert'
    const blamesCaller = failureKey !== undefined && (hasOtherCause || !hasRun)
    const fail = (keys: readonly string[], ttlMs: number): void =>
      this.#setFacts(blamesCaller ? [failureKey] : keys, { isConfirmed: false, ttlMs })
    if (theirs.kind === 'unclear') return fail(facts, UNCLEAR_MS)

    const failed = failedFacts(check, theirs)
    metrics.portableChecks.add(1, {
      kind: 'confirmation',
      outcome: failed.length === 0 ? 'same' : 'different',
    })
    if (failed.length === 0) return this.#setFacts(facts, { isConfirmed: true, ttlMs: FACT_MS })

    // If the node refuses the sender, fail only the sender's fact, which makes the replica examine it. Other
    // senders may still confirm the accounts that it calls.
    const isRefused = sender !== undefined && (await refusesSender(check, theirs, ask))
    if (!this.#isCurrent(fingerprint)) return

    if (isRefused) this.#setFacts([sender], { isConfirmed: false, ttlMs: UNCLEAR_MS })
    else fail(failed, FACT_MS)
  }

  #updateCondition(): void {
    const { status, clock } = this.#deps
    const { atMs = -Infinity, text } = this.#difference ?? {}
    const isActive = this.#refuted.includes(SUSPENDED) || clock.nowMs() < atMs + ATTENTION_MS
    status()?.setCondition?.('master/call-differs', isActive, isActive ? { difference: text } : {})
  }

  /** Forgets the profiles and facts, because the fingerprint has changed or portable calls were turned off. */
  #restart(head: CallProfile | undefined): void {
    if (head === undefined) this.#probes.clear()
    this.#head = head
    this.#profiles = []
    this.#facts.clear()
  }

  /**
   * Returns a block's profile, and probes the block if needed. Returns undefined if the probe fails or
   * exceeds the budget.
   *
   * A probe is reused until the node reconnects or changes its version, and a failed one until its `retryMs`.
   * Unless `share` is given, a block at the head is charged to `probes`, and an older one to `costly`.
   */
  async #profileAt(block: BlockRef, share?: Share): Promise<CallProfile | undefined> {
    const { status, policy, connectionId, clock } = this.#deps
    const { clientChain, profile } = status() ?? {}
    const { kind } = policy.support()
    if (kind === 'off' || kind === 'undecided' || clientChain === undefined) return undefined

    const node = `${connectionId()} ${profile?.version} ${kind}`
    const known = this.#probes.get(block.hash)
    if (known?.node === node && clock.nowMs() < known.retryMs) return known.done

    // Keep an older block's profile across a reconnect that has changed nothing, because the node may have pruned it.
    const isAtHead = block.number >= clientChain.blocks[0].number - HEAD_BLOCKS
    if (!isAtHead && known?.profile !== undefined && this.#isCurrent(known.profile.fingerprint))
      return known.profile

    // Charge an older block to `costly`, the share for costly work, because callers choose those blocks, and
    // must not use up the share for new heads.
    const isShort = this.#suitsShortProbe(block, node, clientChain.blockTimeMs)
    const paid = isShort ? PROBE_UNITS.short : PROBE_UNITS.full
    const release = this.#spend(share ?? (isAtHead ? 'probes' : 'costly'), paid)
    if (release === undefined) return undefined

    let units = paid
    const onFull = (): void => {
      units = PROBE_UNITS.full
    }
    const onFailure = (error: unknown): undefined => {
      if (!(error instanceof Fault)) throw error

      // Refund half if the node lacks the state, because it then refuses the calls at once.
      const isMissing = error.detail['isMissing'] === true
      if (isMissing) units /= 2

      // The state of a block at the head may appear at any moment, so allow an immediate retry.
      const isTooEarly = isMissing && isAtHead
      probe.retryMs = isTooEarly ? 0 : clock.nowMs() + PAUSE_MS
      probe.isRefused = REFUSALS.includes(error.code) && !isTooEarly
      if (isAtHead && !isMissing) this.#problem = messageOf(error)
    }
    const onProfile = (result: CallProfile | undefined): CallProfile | undefined => {
      probe.profile = result
      return result
    }

    const done = this.#probe(block, { isAtHead, isShort, onFull })
      .then(onProfile, onFailure)
      .finally(() => release(units - paid))

    const probe: Probe = { node, done, retryMs: Number.POSITIVE_INFINITY }
    this.#probes.set(block.hash, probe)
    return done
  }

  /** Returns true if a block may well have the timestamp and the rules of the last probed head, at the same node. */
  #suitsShortProbe(block: BlockRef, node: string, blockTimeMs: number): boolean {
    const head = this.#head
    const isFastChain = blockTimeMs > 0 && blockTimeMs < SHORT_PROBE_BLOCK_MS
    if (head === undefined || !isFastChain) return false

    // Do not try the short probe in vain, because the full one would then take a second round trip.
    const timestamp = this.#deps.status()?.timestampOf?.(block)
    if (timestamp !== undefined && timestamp !== Number(head.environment.TIMESTAMP)) return false

    return this.#probes.peek(head.block.hash)?.node === node && mayShareRules(block, head)
  }

  /** Probes a block, and adds its profile to the reports. Returns undefined if portable calls were turned off meanwhile. */
  async #probe(
    block: BlockRef,
    {
      isAtHead,
      isShort,
      onFull,
    }: { readonly isAtHead: boolean; readonly isShort: boolean; readonly onFull: () => void },
  ): Promise<CallProfile | undefined> {
    const { call, status, policy } = this.#deps
    const last = this.#head && { ...this.#head, fingerprint: unmarked(this.#head.fingerprint) }
    const node = { version: status()?.profile?.version, forks: policy.forks(), last }
    const probing =
      isShort && last
        ? probeShortFirst(call, block, { ...node, last, onFull })
        : probeBlock(call, block, node)
    const profile = policy.complete(await probing)
    if (this.#isOff()) return undefined

    // Take the current fingerprint only from the newest block, because probes may end out of order. A block
    // below the last probed head counts as the newest if the node's own head has moved back that far.
    const probedHeadNumber = this.#head?.block.number ?? 0
    const nodeHeadNumber = status()?.clientChain?.blocks[0].number ?? 0
    const isNewest = block.number >= Math.min(probedHeadNumber, nodeHeadNumber)
    if (isAtHead && isNewest) {
      if (profile.fingerprint !== this.#head?.fingerprint) this.#restart(profile)
      this.#head = profile
      this.#firstNumber ??= block.number
      this.#problem = undefined
    }

    this.#profiles.push({ sequence: ++this.#sequence, profile })
    if (this.#profiles.length > PROFILES_MAX.reported) this.#profiles.shift()
    return profile
  }

  /**
   * Takes units from the budget, and returns the function that ends the work and corrects its cost. Returns
   * undefined if the node is busy or the budget is used up.
   */
  #spend(...request: Parameters<Budget['spend']>): ReturnType<Budget['spend']> {
    return this.#deps.isBusy() ? undefined : this.#budget.spend(...request)
  }
}

/**
 * Returns the facts that a response contradicts, which is usually all or none of them.
 *
 * The exception is a check that runs the *driver*, a contract that makes several calls, the innermost callee
 * first, and returns a row of output for each. If there is one row for each fact, only the fact of the first
 * row that differs has failed.
 */
function failedFacts(check: Confirmation, theirs: ClearResponse): readonly string[] {
  const { facts, isDriver } = check
  if (!isDriver || theirs.kind !== 'result') return isEqual(check, theirs) ? [] : facts

  // Compare the rows and not the whole output, because the driver's first word is the gas at its start, which
  // may differ.
  const row = firstDifferentRow(check.output, theirs.text)
  if (row < 0) return []
  return rowsOf(check.output).length === facts.length ? facts.slice(row, row + 1) : facts
}
