/**
 * Turns the samples that differ into findings, and rechecks those (docs/internals/portable-calls.md#sampling). It runs
 * on a replica's main thread, which reaches all masters.
 *
 * A difference counts once it has recurred at every healthy node. It then refutes its sender, or one input to one
 * function. Callers choose those, so anything wider takes a *control*, a call that no caller has chosen:
 * - the same function with arbitrary arguments refutes that function;
 * - a call to a precompile suspends portable calls.
 */
import type { CallProfile, Culprit, Sample, SampleOutcome } from '#ethereum/chain/call-profile.ts'
import {
  keysOf,
  type SampledCall,
  SELECTOR_LENGTH,
  SUSPENDED,
  type Target,
} from '#ethereum/evm/portable/samples.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { Clock } from '#base/io/clock.ts'
import { orAborted } from '#base/lib/abort.ts'
import { toHex, utf8 } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Scope } from '#base/lib/scope.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import { FindingSet, ifShort } from '#cluster/link/findings/finding-set.ts'
import { type NodeOutcome, Recurrence, type Verdict } from '#cluster/link/findings/recurrence.ts'
import type { Refutation, Rerun } from '#cluster/link/findings/refutation.ts'

/** The most differences that are examined at once. A later sample finds one that is dropped. */
const EXAMINED_MAX = 4
/** How often, and after which pause, a sample is repeated while some node's response proves nothing. */
const RETRIES = { max: 3, pauseMs: 1_000 }
/** The pause between two rechecks, whatever the number of findings. */
const RECHECK_PAUSE_MS = 1_000
/** The most gas of a call that is kept for rechecks, because each delays the call of some other caller. */
const RECHECKED_GAS_MAX = 5_000_000
/** The most words of a control's arguments. */
const CONTROL_WORDS_MAX = 8
/** A call to the identity precompile, whose result no chain and no caller has reason to change. */
const ECHO: Rerun = { call: { to: `0x${'04'.padStart(40, '0')}`, data: '0xc0ffee00' }, isEstimate: false }

/** A sampled call with the block at which it has run. */
export type SampleAt = SampledCall & Pick<CallProfile, 'block'>

export interface RefuterDeps {
  /** Repeats a sample at the nodes. Returns the outcome at each healthy one, by the address of its master. */
  readonly repeat: (sampled: SampleAt) => Promise<ReadonlyMap<string, SampleOutcome>>
  /** Has a thread run a call at a recent block. Resolves to undefined if none does, or the call is not portable. */
  readonly rerun: (call: Rerun) => Promise<SampleAt | undefined>
  readonly clock: Clock
  readonly scope: Scope
}

type Difference = Extract<SampleOutcome, { kind: 'different' }>

export class Refuter {
  readonly findings: FindingSet<Refutation>
  readonly #deps: RefuterDeps
  readonly #recurrence: Recurrence<Refutation>
  readonly #examining = new Semaphore(EXAMINED_MAX, { fairShare: true })
  #isRechecking = false

  constructor(deps: RefuterDeps) {
    this.#deps = deps
    this.findings = new FindingSet(deps.clock)
    this.#recurrence = new Recurrence(this.findings, deps.clock)

    this.findings.watch(() => {
      if (this.#isRechecking) return
      this.#isRechecking = true
      deps.scope.spawn('recheck refuted calls', (signal) => this.#recheckAll(signal))
    })
  }

  /** Examines a sample that has differed at one node. */
  examine(sampled: SampleAt, caller: CallerKey): void {
    if (!this.#examining.tryAcquire(caller)) return
    this.#deps.scope.spawn('examine a difference', (signal) =>
      this.#examine(sampled, signal).finally(() => this.#examining.release(caller)),
    )
  }

  async #examine(sampled: SampleAt, signal: AbortSignal): Promise<void> {
    const { sample } = sampled
    const { difference } = await this.#compare(sampled, signal)
    if (difference === undefined) return

    const { culprit } = difference
    const whole = sample.gas > RECHECKED_GAS_MAX ? undefined : ifShort(rerunOf(sample))
    if (culprit.kind === 'sender') {
      const { from } = sample.call
      const rerun = whole ?? { call: { from, to: from }, isEstimate: false }
      this.#add('sender', String(sample.sender), { rerun })
      return
    }

    const { target, ofFunction, ofInput, ofAnyInput } = keysOf(sampled, culprit)
    const rerun = whole ?? ifShort({ call: target, overrides: sample.overrides, isEstimate: false })
    if (!this.#add('input', ofInput, { rerun, ofFunction })) return

    const control = controlOf(target, culprit, `${sampled.block.hash} ${ofInput}`)
    if (control && (await this.#differs(control, signal)))
      this.#add('function', ofAnyInput, { rerun: control })

    // An error may be the node's policy for the precompile.
    const echo = await this.#differs(ECHO, signal)
    if (echo?.isError === false) this.#add('suspension', SUSPENDED, { rerun: ECHO })
  }

  /** Adds a finding, and returns false if it exists. */
  #add(kind: string, key: string, evidence: Refutation): boolean {
    const isNew = this.findings.get(key) === undefined
    if (isNew) this.findings.add({ kind, key, evidence })
    return isNew
  }

  async #differs(call: Rerun, signal: AbortSignal): Promise<Difference | undefined> {
    const sampled = await orAborted(this.#deps.rerun(call), signal)
    return sampled && (await this.#compare(sampled, signal)).difference
  }

  /** Repeats a sample at all healthy nodes. Returns one node's `difference` if all of them differ. */
  async #compare(
    sampled: SampleAt,
    signal: AbortSignal,
  ): Promise<{ verdict: Verdict; difference?: Difference }> {
    const { repeat, clock } = this.#deps
    for (let retries = 0; ; retries++) {
      const outcomes = await orAborted(repeat(sampled), signal)
      if (outcomes === undefined) return { verdict: 'unclear' }

      const kinds = outcomes.entries().map(([address, { kind }]) => [address, kind as NodeOutcome] as const)
      const verdict = this.#recurrence.judge(new Map(kinds))

      const difference = outcomes.values().find((outcome) => outcome.kind === 'different')
      if (verdict === 'different' && difference !== undefined) return { verdict, difference }
      if (verdict !== 'unclear' || retries === RETRIES.max) return { verdict }
      await clock.sleep(RETRIES.pauseMs, signal)
    }
  }

  /** Rechecks the findings in turn, until there are none. */
  async #recheckAll(signal: AbortSignal): Promise<void> {
    const { rerun, clock } = this.#deps
    while (this.findings.list().length > 0) {
      await clock.sleep(RECHECK_PAUSE_MS, signal)
      const finding = this.#recurrence.nextRecheck((evidence) => evidence.rerun !== undefined)
      const sampled = finding && (await orAborted(rerun(finding.evidence.rerun as Rerun), signal))
      if (finding === undefined || sampled === undefined) continue

      // A finding no longer holds once any node agrees with the replica.
      const { verdict } = await this.#compare(sampled, signal)
      if (verdict !== 'unclear')
        this.#recurrence.noteRecheck(finding.key, verdict === 'different' ? 'none' : 'newer')
    }
    this.#isRechecking = false
  }
}

function rerunOf({ call, overrides, estimate }: Sample): Rerun {
  return { call: estimate?.call ?? call, overrides, isEstimate: estimate !== undefined }
}

/** Builds a call to the same function with arguments that follow from `seed`. Returns undefined for a creation. */
function controlOf({ to, data }: Target, { kind }: Culprit, seed: string): Rerun | undefined {
  if (to === undefined) return undefined

  // Use words of 20 bytes, because a contract may reject a longer address.
  const length = Math.min(Math.ceil(Math.max(0, data.length - SELECTOR_LENGTH) / 64), CONTROL_WORDS_MAX)
  const wordAt = (i: number): string =>
    toHex(keccak256(utf8(`${seed} ${i}`)), 0, 20)
      .slice(2)
      .padStart(64, '0')
  const words = Array.from({ length }, (_, i) => wordAt(i))
  return {
    call: { to, data: data.slice(0, SELECTOR_LENGTH) + words.join('') },
    isEstimate: kind === 'estimate',
  }
}
