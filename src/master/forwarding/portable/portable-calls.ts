/**
 * The master's part of portable calls (docs/internals/portable-calls.md). While replicas ask for reports, it probes each
 * new head of its node, beside the proving of that block and without delaying it. It also makes the replicas' checks at
 * the node, and keeps their outcomes, which every replica reads: the facts, and what samples have refuted.
 *
 * All of this has one budget (P11). A check that is over it is not made, and its call goes to the node as usual.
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
} from '#ethereum/chain/call-profile.ts'
import { BORROWED_BLOCKS } from '#ethereum/evm/portable/guarded-block.ts'
import { rowsOf } from '#ethereum/evm/portable/probe.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Random } from '#base/io/random.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { PortableSummary } from '#cluster/link/codec/master-status.ts'
import type { TrackedStatus } from '#master/forwarding/status-tracker.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import { Budget, type Share } from './budget.ts'
import {
  type Ask,
  type ClearResponse,
  findCulprit,
  firstDifferentRow,
  isEqual,
  type NodeCall,
  paramsOf,
  probeBlock,
  refusesSender,
  responseTo,
} from './node-checks.ts'
import { Refutations } from './refutations.ts'

const PROBE_UNITS = 10
/** A check with more gas is paid from the budget for costly work. */
const COSTLY_GAS = 5_000_000
/** How long a probe that the node has refused is not repeated, and how long probing outlasts the last report. */
const PAUSE_MS = 5_000
/** How long a confirmation whose response has proven nothing is not repeated. */
const UNCLEAR_MS = 60_000
/** Replicas may be this many blocks behind the node, and still count as at its head. */
const HEAD_BLOCKS = 4
/** The newest profiles go to every new replica. Older ones are kept for its requests, beyond the default state history. */
const PROFILES_MAX = { reported: 4_096, kept: 16_384 }
/** Callers choose the keys. A fact that is pushed out costs one check when it is next used. */
const FACTS_MAX = 16_384
/** The faults of a probe that the node has responded to. */
const REFUSALS: readonly FaultCode[] = ['master/client-error', 'evm/not-portable']

export interface PortableDeps {
  readonly call: NodeCall
  /** True while the node has no capacity to spare, such as when transactions wait for it. */
  readonly isBusy: () => boolean
  readonly isEnabled: () => boolean
  readonly status: () =>
    | Pick<TrackedStatus, 'clientChain' | 'rules' | 'profile' | 'forks' | 'setCondition'>
    | undefined
  /** Changes when the node may have been replaced. */
  readonly connectionId: () => number | undefined
  readonly clock: Clock
  readonly random: Random
  readonly metrics: Pick<MasterMetrics, 'portableChecks'>
}

interface Probe {
  /** The connection and the version of the node that it was sent to. */
  readonly node: string | undefined
  readonly done: Promise<CallProfile | undefined>
  retryMs: number
  profile?: CallProfile | undefined
  /** True if the node has responded to it, but not with a profile. */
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
  readonly #probes = new LRUCache<string, Probe>({ max: PROFILES_MAX.kept })
  /** The confirmations in flight, by their facts, so that replicas share them. */
  readonly #confirming = new Map<string, Promise<void>>()
  /** Reads only peek, so the newest is first. */
  readonly #facts = new LRUCache<string, StoredFact>({ max: FACTS_MAX })
  /** Oldest first. */
  #profiles: { readonly sequence: number; readonly profile: CallProfile }[] = []
  #refutations = new Refutations()
  #epoch: string | undefined
  /** Counts the changes that a report can carry. */
  #sequence = 0
  #refutedSequence = 0
  #head: CallProfile | undefined
  /** The number of the first head that was probed. */
  #firstNumber: number | undefined
  #problem: string | undefined
  #samples = 0
  #askedMs = Number.NEGATIVE_INFINITY

  constructor(deps: PortableDeps) {
    this.#deps = deps
    this.#budget = new Budget(deps.clock)
  }

  /** Probes the node's head, unless that has been done or nobody needs it, and then any blocks that it has passed over. */
  probeHead(): void {
    if (this.#deps.clock.nowMs() > this.#askedMs + PAUSE_MS) return
    const { rules, clientChain } = this.#deps.status() ?? {}
    if (rules === undefined || clientChain === undefined) return

    const [head, ...ancestors] = clientChain.blocks
    void this.#profileAt(head)

    // None can be probed once the node has pruned it. Use only spare budget, so that the next head never waits.
    const first = this.#firstNumber ?? head.number
    const skipped = ancestors.find(({ number, hash }) => number > first && !this.#probes.has(hash))
    if (skipped !== undefined && this.#budget.hasSpare('probes')) void this.#profileAt(skipped, 'probes')
  }

  /** Tells a replica what has changed since its last report. */
  async report({ version, after, block, restored = [] }: ReportRequest): Promise<PortableReport> {
    const { clock, isEnabled, random } = this.#deps
    const epoch = (this.#epoch ??= toHex(random.bytes(8)))

    // Send a replica of another release only the setting. It forwards its calls at the blocks that it has no profile for.
    if (version !== PORTABLE_VERSION)
      return { cursor: { epoch, sequence: 0 }, isOff: !isEnabled(), profiles: [] }

    this.#askedMs = clock.nowMs()
    if (!isEnabled() && this.#head !== undefined) this.#restart(undefined)
    this.#updateCondition()
    this.#restore(restored)
    this.probeHead()
    const wanted = block && (await this.#reportOn(block))

    const since = after?.epoch === epoch ? after.sequence : -1
    const newer = this.#profiles.slice(this.#profiles.findLastIndex(({ sequence }) => sequence <= since) + 1)
    return {
      version,
      cursor: { epoch, sequence: this.#sequence },
      isOff: !isEnabled() || this.#refutations.isSuspended,
      fingerprint: this.#head?.fingerprint,
      profiles: [...new Set([...newer.map(({ profile }) => profile), ...(wanted?.profiles ?? [])])],
      isUnprobeable: wanted?.isUnprobeable,
      facts: this.#factsSince(since),
      refuted: this.#refutedSequence > since ? this.#refutations.keys() : undefined,
    }
  }

  /** Makes a check at the node, and returns what is then known of its facts. */
  async check(request: CheckRequest): Promise<readonly Fact[]> {
    const { block, fingerprint, check } = request
    if (!this.#isCurrent(fingerprint)) return []

    // Do not wait for the probe of a sample's block, because a call under a borrowed profile needs its sample most.
    if (check.kind === 'sample') {
      await this.#withinBudget(request, 'samples', (ask) => this.#sample(check, request, ask))
      return []
    }

    // The replica may have its profile from before the node was replaced.
    if ((await this.#profileAt(block))?.fingerprint !== fingerprint) return []

    const isSettled = (key: string): boolean => {
      const [fact] = this.#factOf(key)
      return fact !== undefined && (!fact.isConfirmed || fact.ttlMs > RENEWAL_MS)
    }
    const { facts, failureKey } = check
    const hasFailed = failureKey !== undefined && isSettled(failureKey)
    if (!hasFailed && !facts.every(isSettled)) await this.#confirmOnce(check, request)

    const keys = failureKey === undefined ? facts : [...facts, failureKey]
    return this.#isCurrent(fingerprint) ? keys.flatMap((key) => this.#factOf(key)) : []
  }

  summary(): PortableSummary {
    const summary = { samples: this.#samples, problem: this.#problem, difference: this.#refutations.lastText }
    if (!this.#deps.isEnabled()) return { state: 'off', ...summary }
    return { state: this.#refutations.isSuspended ? 'suspended' : 'on', ...summary }
  }

  /** Probes a block that a replica needs. If that fails, finds the profiles of the few blocks below it. */
  async #reportOn(block: BlockRef): Promise<Pick<PortableReport, 'profiles' | 'isUnprobeable'>> {
    const own = await this.#profileAt(block)
    if (own !== undefined) {
      const isOld = block.number < (this.#head?.block.number ?? 0)
      return { profiles: [own], isUnprobeable: isOld && own.fingerprint !== this.#head?.fingerprint }
    }

    // A busy node may still be probed later, and replicas have the newest profiles anyway.
    if (!this.#probes.peek(block.hash)?.isRefused) return { profiles: [] }

    const isLender = ({ block: { number } }: CallProfile): boolean =>
      number < block.number && number >= block.number - BORROWED_BLOCKS
    const profiles: CallProfile[] = []
    for (const { profile } of this.#probes.values()) if (profile && isLender(profile)) profiles.push(profile)
    return { profiles, isUnprobeable: true }
  }

  /** Takes back profiles from before a restart. They count as those of an earlier connection to the node. */
  #restore(profiles: readonly CallProfile[]): void {
    for (const profile of profiles) {
      const { block, fingerprint } = profile
      if (!this.#isCurrent(fingerprint) || this.#probes.peek(block.hash)?.profile !== undefined) continue
      this.#probes.set(block.hash, { node: undefined, done: Promise.resolve(profile), retryMs: 0, profile })
    }
  }

  #isCurrent(fingerprint: string): boolean {
    return fingerprint === this.#head?.fingerprint && !this.#refutations.isSuspended
  }

  /** Returns a list with the fact, or an empty one. */
  #factOf(key: string): Fact[] {
    const { isConfirmed = false, untilMs = 0 } = this.#facts.peek(key) ?? {}
    const ttlMs = untilMs - this.#deps.clock.nowMs()
    return untilMs > 0 && ttlMs > 0 ? [{ key, isConfirmed, ttlMs }] : []
  }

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

  /** Does the work of a check if the budget allows it, and charges for each call that it makes. */
  async #withinBudget(
    { block, check, caller }: CheckRequest,
    share: Share,
    work: (ask: Ask) => Promise<void>,
  ): Promise<void> {
    const units = 1 + check.gas / 1e6
    const release = this.#spend(check.gas > COSTLY_GAS ? 'costly' : share, units, caller)
    if (release === undefined) return

    let calls = 0
    try {
      await work((program) => {
        calls++
        return this.#deps.call('eth_call', paramsOf(program, block))
      })
    } catch (error) {
      if (faultCode(error) === undefined) throw error
    } finally {
      release(units * (calls - 1))
    }
  }

  async #sample(sample: Sample, { block, fingerprint }: CheckRequest, ask: Ask): Promise<void> {
    const { clock, metrics } = this.#deps
    const theirs = await responseTo(sample, ask, clock)
    if (!('text' in theirs) || !this.#isCurrent(fingerprint)) return

    const isSame = isEqual(sample, theirs)
    metrics.portableChecks.add(1, { kind: 'sample', outcome: isSame ? 'same' : 'different' })
    this.#samples++
    if (isSame) return

    const culprit = await findCulprit(sample, theirs, ask)
    if (!this.#isCurrent(fingerprint)) return

    this.#refutations.addDifference(
      { sample, theirs, blockNumber: block.number, atMs: clock.nowMs() },
      culprit,
    )
    this.#refutedSequence = ++this.#sequence
    this.#updateCondition()
  }

  /** Makes a confirmation, or waits for the one with the same facts that is in flight. */
  #confirmOnce(check: Confirmation, request: CheckRequest): Promise<void> {
    const name = `${request.fingerprint} ${check.failureKey} ${check.facts.join()}`
    const running = this.#confirming.get(name)
    if (running !== undefined) return running

    const work = this.#withinBudget(request, 'confirmations', (ask) => this.#confirm(check, request, ask))
    const started = work.finally(() => this.#confirming.delete(name))
    this.#confirming.set(name, started)
    return started
  }

  async #confirm(check: Confirmation, { fingerprint }: CheckRequest, ask: Ask): Promise<void> {
    const { clock, metrics } = this.#deps
    const { facts, sender, failureKey } = check
    const fail = (keys: readonly string[], ttlMs: number): void =>
      this.#setFacts(failureKey === undefined ? keys : [failureKey], { isConfirmed: false, ttlMs })

    const theirs = await responseTo(check, ask, clock)
    if (theirs.kind === 'transient' || !this.#isCurrent(fingerprint)) return
    if (theirs.kind === 'unclear') return fail(facts, UNCLEAR_MS)

    const failed = failedFacts(check, theirs)
    metrics.portableChecks.add(1, {
      kind: 'confirmation',
      outcome: failed.length === 0 ? 'same' : 'different',
    })
    if (failed.length === 0) return this.#setFacts(facts, { isConfirmed: true, ttlMs: FACT_MS })

    // A refused sender says nothing about the accounts that it calls, which other senders may still confirm.
    const isRefused = sender !== undefined && (await refusesSender(check, theirs, ask))
    if (!this.#isCurrent(fingerprint)) return
    if (!isRefused) return fail(failed, FACT_MS)

    this.#refutations.refute({ kind: 'sender', key: sender })
    this.#refutedSequence = ++this.#sequence
  }

  #updateCondition(): void {
    const { status, clock } = this.#deps
    const isActive = this.#refutations.needsAttention(clock.nowMs())
    const fields = isActive ? { difference: this.#refutations.lastText } : {}
    status()?.setCondition?.('master/call-differs', isActive, fields)
  }

  /** Forgets all that the node has shown under another fingerprint. */
  #restart(head: CallProfile | undefined): void {
    if (head === undefined) this.#probes.clear()
    this.#head = head
    this.#profiles = []
    this.#facts.clear()
    this.#refutations = new Refutations()
    this.#refutedSequence = ++this.#sequence
  }

  /** Returns a block's profile, and probes the block if needed. Its depth decides which share pays, unless one is given. */
  async #profileAt(block: BlockRef, share?: Share): Promise<CallProfile | undefined> {
    const { status, isEnabled, connectionId, clock } = this.#deps
    const { clientChain, profile } = status() ?? {}
    if (!isEnabled() || clientChain === undefined) return undefined

    const node = `${connectionId()} ${profile?.version}`
    const known = this.#probes.get(block.hash)
    if (known?.node === node && clock.nowMs() < known.retryMs) return known.done

    // Keep an older block's profile across a reconnect that has changed nothing, because the node may have pruned it.
    const isAtHead = block.number >= clientChain.blocks[0].number - HEAD_BLOCKS
    if (!isAtHead && known?.profile !== undefined && this.#isCurrent(known.profile.fingerprint))
      return known.profile

    // Only a caller chooses an older block, so its probe must not take from those of new heads.
    const release = this.#spend(share ?? (isAtHead ? 'probes' : 'costly'), PROBE_UNITS)
    if (release === undefined) return undefined

    let refund = 0
    const onFailure = (error: unknown): undefined => {
      if (!(error instanceof Fault)) throw error

      // A node that lacks the state refuses the calls at once, which costs it next to nothing.
      const isMissing = error.detail['isMissing'] === true
      if (isMissing) refund = PROBE_UNITS / 2
      probe.retryMs = isMissing && isAtHead ? 0 : clock.nowMs() + PAUSE_MS
      probe.isRefused = REFUSALS.includes(error.code) && !(isMissing && isAtHead)
      if (isAtHead && !isMissing) this.#problem = messageOf(error)
    }
    const done = this.#probe(block, isAtHead)
      .then((result) => (probe.profile = result), onFailure)
      .finally(() => release(-refund))

    const probe: Probe = { node, done, retryMs: Number.POSITIVE_INFINITY }
    this.#probes.set(block.hash, probe)
    return done
  }

  async #probe(block: BlockRef, isAtHead: boolean): Promise<CallProfile | undefined> {
    const { call, status, isEnabled } = this.#deps
    const { profile: node, forks } = status() ?? {}
    const profile = await probeBlock(call, block, {
      version: node?.version,
      forks: forks?.(),
      last: this.#head,
    })
    if (!isEnabled()) return undefined

    // Probes may end out of order, and only the newest block decides the fingerprint.
    const newest = Math.min(this.#head?.block.number ?? 0, status()?.clientChain?.blocks[0].number ?? 0)
    if (isAtHead && block.number >= newest) {
      if (profile.fingerprint !== this.#head?.fingerprint) this.#restart(profile)
      this.#head = profile
      this.#firstNumber ??= block.number
      this.#problem = undefined
    }

    this.#profiles.push({ sequence: ++this.#sequence, profile })
    if (this.#profiles.length > PROFILES_MAX.reported) this.#profiles.shift()
    return profile
  }

  #spend(...request: Parameters<Budget['spend']>): ReturnType<Budget['spend']> {
    return this.#deps.isBusy() ? undefined : this.#budget.spend(...request)
  }
}

/** Returns the facts that a response speaks against. Of the driver's rows, only the innermost that differs does. */
function failedFacts(check: Confirmation, theirs: ClearResponse): readonly string[] {
  const { facts, isDriver } = check
  if (!isDriver || theirs.kind !== 'result') return isEqual(check, theirs) ? [] : facts

  // The driver's first word is the gas at its start, which need not be equal.
  const row = firstDifferentRow(check.output, theirs.text)
  if (row < 0) return []
  return rowsOf(check.output).length === facts.length ? facts.slice(row, row + 1) : facts
}
