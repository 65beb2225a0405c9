/**
 * The master's part of portable calls (docs/internals/portable-calls.md). While replicas ask for reports, it probes each
 * new head of its node, beside the proving of that block and without delaying it. It also makes the replicas' checks at
 * the node, and keeps the facts that the node has refuted, which every replica reads.
 *
 * All of this has one budget (P11). A call that is over it is not made, and its caller's call goes to the node as usual.
 */
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type {
  CallCheck,
  CallProfile,
  CheckRequest,
  PortableReport,
  ReportRequest,
} from '#ethereum/chain/call-profile.ts'
import { hasReached } from '#ethereum/chain/fork/rules.ts'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import { blockProbe, programOf, rowsOf } from '#ethereum/evm/portable/probe.ts'
import { profileFrom } from '#ethereum/evm/portable/profile.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Random } from '#base/io/random.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { PortableSummary } from '#cluster/link/codec/master-status.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import {
  classifyError,
  isAboutTheServer,
  isMissingData,
  toGethError,
} from '#ethereum/rpc/dialect/client-errors.ts'
import type { TrackedStatus } from './status-tracker.ts'

/**
 * The budget, in units per second. A call costs one, and one more for each million gas. Each use has its own share, so
 * that callers can starve neither the probes nor the samples with new addresses. `costly` is for probes of older blocks
 * and for checks above `COSTLY_GAS`, whose debt would otherwise keep the cheap ones waiting.
 */
const BUDGET = { probes: 50, samples: 20, confirmations: 20, costly: 20 }
const COSTLY_GAS = 5_000_000
const PROBE_UNITS = 10
const BURST_SECONDS = 2
/** Calls in flight for each share. They slow down with the node. */
const IN_FLIGHT_MAX = 3
/** An error after this time may be a timeout in unknown words. */
const SLOW_MS = 1_000
/** How long a probe that the node has refused is not repeated, and how long probing outlasts the last report. */
const PAUSE_MS = 5_000
/** Replicas may be this many blocks behind the node, and still count as at its head. */
const HEAD_BLOCKS = 4
const PROFILES_MAX = 4_096
const DIFFERENCES_KEPT = 256
/** A caller can add any contract to a call that differs. So more callees than this are refuted for an hour only. */
const LASTING_CALLEES_MAX = 4
/** So many unrelated samples with another result within an hour end portable calls, until the fingerprint changes. */
const DIFFERENCES_MAX = 5
const HOUR_MS = 3_600_000
const SHOWN_CHARACTERS_MAX = 330

/** Makes an `eth_call` at the node. @throws Fault if there is no response */
export type NodeCall = (params: readonly unknown[]) => Promise<RpcOutcome>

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

/**
 * Probes a block at a node.
 *
 * @throws Fault evm/not-portable, master/client-error, and whatever `call` throws
 */
export async function probeBlock(
  call: NodeCall,
  block: BlockRef,
  {
    identityAt = () => '',
    last,
  }: { readonly identityAt?: (timestamp: number) => string; readonly last?: CallProfile | undefined } = {},
): Promise<CallProfile> {
  const outputs: string[] = []
  for (const program of blockProbe().programs) {
    const outcome = await call([program.call, { blockHash: block.hash }, program.overrides])
    if ('error' in outcome) {
      const detail = { isMissing: isMissingData(classifyError(outcome.error)) }
      throw new Fault(
        'master/client-error',
        `the node refused the probe: ${shorten(String(outcome.error.message))}`,
        detail,
      )
    }
    outputs.push(String(outcome.result).toLowerCase())
  }
  return profileFrom({ block: { number: block.number, hash: block.hash }, outputs }, identityAt, last)
}

interface Probe {
  /** The connection and the version of the node that it was sent to. */
  readonly node: string
  readonly done: Promise<CallProfile | undefined>
  retryMs: number
}

export class PortableCalls {
  readonly #deps: PortableDeps
  readonly #shares = new Map<keyof typeof BUDGET, { units: number; filledMs: number; inFlight: number }>()
  readonly #probes = new LRUCache<string, Probe>({ max: PROFILES_MAX })
  /** Oldest first. */
  #profiles: { readonly sequence: number; readonly profile: CallProfile }[] = []
  /** The samples that have differed since the fingerprint changed. Their facts stay refuted. */
  #differences: {
    readonly atMs: number
    readonly facts: readonly string[]
    callees: readonly string[]
    readonly counts: boolean
    readonly text: string
  }[] = []
  #epoch: string | undefined
  #isSuspended = false
  #sequence = 0
  #refutedSequence = 0
  #head: CallProfile | undefined
  #problem: string | undefined
  #samples = 0
  #askedMs = Number.NEGATIVE_INFINITY

  constructor(deps: PortableDeps) {
    this.#deps = deps
  }

  /** Probes the node's head, unless that has been done or nobody needs it. */
  probeHead(): void {
    if (this.#deps.clock.nowMs() > this.#askedMs + PAUSE_MS) return
    const { rules, clientChain } = this.#deps.status() ?? {}
    if (rules !== undefined && clientChain !== undefined) void this.#profileAt(clientChain.blocks[0])
  }

  /** Tells a replica what has changed since its last report. */
  async report({ after, block }: ReportRequest): Promise<PortableReport> {
    const { clock, isEnabled } = this.#deps
    this.#askedMs = clock.nowMs()
    const epoch = (this.#epoch ??= toHex(this.#deps.random.bytes(8)))
    if (!isEnabled() && this.#head !== undefined) this.#restart(undefined)
    for (const difference of this.#differences) {
      if (difference.callees.length <= LASTING_CALLEES_MAX || clock.nowMs() < difference.atMs + HOUR_MS)
        continue
      difference.callees = []
      this.#refutedSequence = ++this.#sequence
    }
    this.#updateCondition()
    this.probeHead()
    const wanted = block && (await this.#profileAt(block))
    const since = after?.epoch === epoch ? after.sequence : -1
    const newer = this.#profiles.slice(this.#profiles.findLastIndex(({ sequence }) => sequence <= since) + 1)
    return {
      cursor: { epoch, sequence: this.#sequence },
      isOff: !isEnabled() || this.#isSuspended,
      fingerprint: this.#head?.fingerprint,
      profiles: [...new Set([...newer.map(({ profile }) => profile), ...(wanted ? [wanted] : [])])],
      refuted: this.#refutedSequence > since ? this.#refuted() : undefined,
    }
  }

  #refuted(): string[] {
    return [...new Set(this.#differences.flatMap(({ facts, callees }) => [...facts, ...callees]))]
  }

  /** Makes a check at the node, and returns the facts that it has confirmed. */
  async check({ block, fingerprint, check }: CheckRequest): Promise<readonly string[] | 'busy'> {
    const profile = await this.#profileAt(block)
    // The replica may have its profile from before the node was replaced.
    const isCurrent = () => fingerprint === this.#head?.fingerprint && !this.#isSuspended
    if (profile?.fingerprint !== fingerprint || !isCurrent()) return []
    const share = check.kind === 'sample' ? 'samples' : 'confirmations'
    const units = 1 + check.gas / 1e6
    const release = this.#spend(check.gas > COSTLY_GAS ? 'costly' : share, units)
    if (release === undefined) return 'busy'
    let calls = 0
    const ask = ({ call, overrides }: Pick<CallCheck, 'call' | 'overrides'>) => (
      calls++, this.#deps.call([call, { blockHash: block.hash }, ...(overrides ? [overrides] : [])])
    )
    try {
      const theirs = await responseTo(check, ask, this.#deps.clock)
      return theirs !== undefined && isCurrent() ? this.#judge(check, theirs, block) : []
    } catch (error) {
      if (faultCode(error) === undefined) throw error
      return []
    } finally {
      release(units * (calls - 1))
    }
  }

  summary(): PortableSummary {
    const state = !this.#deps.isEnabled() ? 'off' : this.#isSuspended ? 'suspended' : 'on'
    return {
      state,
      samples: this.#samples,
      problem: this.#problem,
      difference: this.#differences.at(-1)?.text,
    }
  }

  #judge(check: CallCheck, theirs: Response, block: BlockRef): readonly string[] {
    const { metrics } = this.#deps
    const { kind, facts, output, isRevert } = check
    const isEqual = theirs.kind === (isRevert ? 'revert' : 'result') && theirs.text === output
    metrics.portableChecks.add(1, {
      kind: kind === 'sample' ? kind : 'confirmation',
      outcome: isEqual ? 'same' : 'different',
    })
    if (kind === 'sample') this.#samples++
    if (kind === 'sample' && !isEqual) this.#onDifference(check, theirs, block)
    if (kind === 'sample' || (kind === 'callees' && theirs.kind !== 'result')) return []
    // The driver's first word is the gas at its start, which need not be equal.
    const [ours, rows] = [output, theirs.text].map((text) => (kind === 'callees' ? rowsOf(text) : []))
    return facts.filter(
      (fact, i) => fact !== '' && (kind === 'callees' ? ours?.[i]?.text === rows?.[i]?.text : isEqual),
    )
  }

  #onDifference(check: CallCheck, theirs: Response, block: BlockRef): void {
    const { call, facts, output, isRevert } = check
    const atMs = this.#deps.clock.nowMs()
    // An error may be the node's policy for a sender, and any caller can be that sender.
    const isError = theirs.kind === 'error'
    const callees = isError ? [] : (check.callees ?? [])
    const addressOf = (fact: string) => /0x[\da-f]{40}/.exec(fact)?.[0]
    const earlier = new Set(this.#refuted().map(addressOf))
    const counts = !isError && ![...facts, ...callees].some((fact) => earlier.has(addressOf(fact)))
    const [request, ours] = [
      shorten(JSON.stringify(call)),
      `${isRevert ? 'revert' : 'result'} ${shorten(output)}`,
    ]
    const text = `eth_call ${request} at block ${block.number}: the node has ${theirs.kind} ${shorten(theirs.text)}, and a replica served ${ours}`
    this.#differences = [...this.#differences, { atMs, facts, callees, counts, text }].slice(
      -DIFFERENCES_KEPT,
    )
    this.#isSuspended =
      this.#differences.filter((one) => one.counts && one.atMs > atMs - HOUR_MS).length >= DIFFERENCES_MAX
    this.#refutedSequence = ++this.#sequence
    this.#updateCondition()
  }

  #updateCondition(): void {
    const last = this.#differences.at(-1)
    const isActive =
      last !== undefined && (this.#isSuspended || this.#deps.clock.nowMs() < last.atMs + HOUR_MS)
    this.#deps
      .status()
      ?.setCondition?.('master/call-differs', isActive, isActive ? { difference: last.text } : {})
  }

  /** Forgets all that the node has shown under another fingerprint. */
  #restart(head: CallProfile | undefined): void {
    if (head === undefined) this.#probes.clear()
    ;[this.#head, this.#profiles, this.#differences, this.#isSuspended] = [head, [], [], false]
    this.#refutedSequence = ++this.#sequence
  }

  async #profileAt(block: BlockRef): Promise<CallProfile | undefined> {
    const { status, isEnabled, connectionId, clock } = this.#deps
    const { clientChain, profile } = status() ?? {}
    if (!isEnabled() || clientChain === undefined) return undefined
    const node = `${connectionId()} ${profile?.version}`
    const known = this.#probes.get(block.hash)
    if (known?.node === node && clock.nowMs() < known.retryMs) return known.done
    // A caller chooses an older block.
    const isAtHead = block.number >= clientChain.blocks[0].number - HEAD_BLOCKS
    const release = this.#spend(isAtHead ? 'probes' : 'costly', PROBE_UNITS)
    if (release === undefined) return undefined
    let refund = 0
    const onFailure = (error: unknown): undefined => {
      if (!(error instanceof Fault)) throw error
      const isMissing = error.detail['isMissing'] === true
      // The node has refused the first call at once, which costs it next to nothing.
      if (isMissing) refund = PROBE_UNITS - 1
      probe.retryMs = isMissing && isAtHead ? 0 : clock.nowMs() + PAUSE_MS
      if (isAtHead && !isMissing) this.#problem = messageOf(error)
    }
    const done = this.#probe(block, isAtHead)
      .catch(onFailure)
      .finally(() => release(-refund))
    const probe: Probe = { node, done, retryMs: Number.POSITIVE_INFINITY }
    this.#probes.set(block.hash, probe)
    return done
  }

  async #probe(block: BlockRef, isAtHead: boolean): Promise<CallProfile | undefined> {
    const { call, status, isEnabled } = this.#deps
    const { profile: node, forks } = status() ?? {}
    const identityAt = (timestamp: number): string => {
      const active = forks?.().filter((fork) => hasReached({ number: block.number, timestamp }, fork)) ?? []
      return `${node?.version} ${[...new Set(active.map(({ at }) => at))].sort((a, b) => a - b).join()}`
    }
    const profile = await probeBlock(call, block, { identityAt, last: this.#head })
    if (!isEnabled()) return undefined
    const newest = Math.min(this.#head?.block.number ?? 0, status()?.clientChain?.blocks[0].number ?? 0)
    if (isAtHead && block.number >= newest) {
      if (profile.fingerprint !== this.#head?.fingerprint) this.#restart(profile)
      ;[this.#head, this.#problem] = [profile, undefined]
    }
    if (this.#profiles.push({ sequence: ++this.#sequence, profile }) > PROFILES_MAX) this.#profiles.shift()
    return profile
  }

  /** Takes from a share, which may go into debt. Returns the function that ends the work, and takes any further units. */
  #spend(name: keyof typeof BUDGET, units: number): ((further?: number) => void) | undefined {
    const [nowMs, burst] = [this.#deps.clock.nowMs(), BURST_SECONDS * BUDGET[name]]
    const share = this.#shares.get(name) ?? { units: burst, filledMs: nowMs, inFlight: 0 }
    this.#shares.set(name, share)
    share.units = Math.min(burst, share.units + (BUDGET[name] * (nowMs - share.filledMs)) / 1_000)
    share.filledMs = nowMs
    if (share.units <= 0 || share.inFlight >= IN_FLIGHT_MAX || this.#deps.isBusy()) return undefined
    share.units -= units
    share.inFlight++
    return (further = 0) => {
      share.units -= further
      share.inFlight--
    }
  }
}

/** `text` is the output, the revert data or the error's message. */
interface Response {
  readonly kind: 'result' | 'revert' | 'error'
  readonly text: string
}

/**
 * Returns the node's response to a check, or undefined if it proves nothing. An error counts only if it recurs, and if
 * the node serves another call with the same input and as much output. That tells a limit on sizes in any wording.
 */
async function responseTo(
  check: CallCheck,
  ask: (program: Pick<CallCheck, 'call' | 'overrides'>) => Promise<RpcOutcome>,
  clock: Clock,
): Promise<Response | undefined> {
  const startMs = clock.nowMs()
  const outcome = await ask(check)
  if ('result' in outcome) return hexResponse('result', outcome.result)
  const kind = classifyError(outcome.error)
  const { data = '0x', message } = toGethError('eth_call', outcome.error)
  // A node or a proxy may leave out the data.
  const lacksData = data === '0x' && outcome.error.data !== '0x' && check.isRevert && check.output !== '0x'
  if (kind === 'reverted') return lacksData ? undefined : hexResponse('revert', data)
  if (check.isRevert)
    return outcome.error.data === check.output ? hexResponse('revert', check.output) : undefined
  if (isAboutTheServer(kind) || isMissingData(kind) || clock.nowMs() > startMs + SLOW_MS) return undefined
  const control = programOf(assemble(`${check.output.length / 2 - 1} 0 RETURN`), {
    data: (check.call['data'] ?? '0x') as Hex,
  })
  if ('error' in (await ask(control))) return undefined
  const again = await ask(check)
  return 'error' in again && classifyError(again.error) === kind
    ? { kind: 'error', text: message }
    : undefined
}

function hexResponse(kind: Response['kind'], value: unknown): Response | undefined {
  return typeof value === 'string' && /^0x[\da-f]*$/i.test(value)
    ? { kind, text: value.toLowerCase() }
    : undefined
}

function shorten(text: string): string {
  return text.length > SHOWN_CHARACTERS_MAX ? `${text.slice(0, SHOWN_CHARACTERS_MAX)}…` : text
}
