/**
 * Checks that a chain without a preset really has the rules that its config selects. Most forks of geth keep
 * Ethereum's config, and their blocks may execute correctly for years although their calls differ.
 *
 * A *difference* is a section of the config that this release does not know, a precompile that `eth_config`
 * lists and the rules lack, or a result of the probe (`rules-probe.ts`). The probe is repeated on each new
 * connection, which may be to a new version of the node, after each fork, and every ten minutes.
 *
 * Presets and dev nodes are neither probed nor doubted, because a node's harmless quirk must not move all calls
 * of a public network to it.
 *
 * Invariants: a probe that the node does not answer leaves the last outcome in force, and once the head has
 * passed a fork, the blocks before it keep the findings that they had.
 */
import { forksIn } from '#ethereum/chain/fork/fork-keys.ts'
import { unknownSections } from '#ethereum/chain/fork/fork-schedule.ts'
import { presetOf } from '#ethereum/chain/fork/presets.ts'
import { type ChainConfig, hasReached, type Rules, type ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import type { ChainPoint } from '#ethereum/chain/fork/trust.ts'
import { evmVersionOf } from '#ethereum/evm/environment.ts'
import { precompilesOf } from '#ethereum/evm/precompiles.ts'
import { unlessFault } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ClientChain } from './choose-rules.ts'
import type { RulesEvidence } from './rules-evidence.ts'
import { type ProbeOutcome, probeRules } from './rules-probe.ts'

type Client = Pick<ExecutionClient, 'request' | 'connection'>

/** How many calls of `tick` lie between two probes that agree. A master makes one every five seconds. */
const REPEAT_TICKS = 120
/** Unless the probe agrees, blocks wait for it at this many heads of a connection, so that they need not go without rules. */
const AWAITED_PROBES_MAX = 3

/** What the check has found. The rules may be trusted if there is neither a difference nor a `problem`. */
export interface CheckFindings {
  /** Each is a clause for the operator, and identifies its difference. */
  readonly differences: readonly string[]
  /** The node's error, if it has refused a part of the probe. */
  readonly refusal: string | undefined
  /** Why no probe has had an outcome yet, if that is so. */
  readonly problem: string | undefined
  /** The timestamp of the newest block at which there was no difference. */
  readonly agreedAt: number | undefined
  /** False if the node may have precompiles that the rules lack. */
  readonly hasConfirmedPrecompiles: boolean
}

/** The head that a probe would be made at. */
interface Target {
  readonly head: RulesEvidence['head']
  readonly rules: Rules
  /** Changes with anything that calls for a new probe. */
  readonly key: string
}

/** The check of one node. */
export class RulesCheck {
  readonly #client: Client
  readonly #isDev: boolean
  readonly #isProbed: boolean

  #target: Target | undefined
  #configDifferences: string[] = []
  #hasConfirmedPrecompiles = true

  /** The newest probe, which may still be in flight. */
  #probe: { readonly target: Target; readonly done: Promise<void> } | undefined
  #latest: ProbeOutcome | undefined
  /** The outcome in force. */
  #outcome: Exclude<ProbeOutcome, { kind: 'unanswered' }> | undefined
  #agreedAt: number | undefined
  /** The forks that the head has passed during this check, oldest first, each with the last findings before it. */
  #passed: { readonly fork: ScheduledFork; readonly before: CheckFindings }[] = []

  #awaitedProbes = 0
  /** The probes in a row that have not agreed. */
  #failures = 0
  #ticksLeft = 0

  constructor(client: Client, { isDev, genesis }: ClientChain) {
    this.#client = client
    this.#isDev = isDev
    this.#isProbed = !isDev && presetOf(genesis.hash) === undefined
  }

  /** Returns the findings that apply to a block, which may be far behind the node's head. */
  findingsAt(block: ChainPoint): CheckFindings {
    return this.#passed.find(({ fork }) => !hasReached(block, fork))?.before ?? this.findings()
  }

  /** Returns the findings at the node's head. */
  findings(): CheckFindings {
    const outcome = this.#outcome
    const differs = outcome?.kind === 'differs' ? outcome : undefined
    return {
      differences: this.#isProbed ? [...this.#configDifferences, ...(differs ? [differs.reason] : [])] : [],
      refusal: differs?.refusal,
      problem: this.#isProbed && outcome === undefined ? problemOf(this.#latest) : undefined,
      agreedAt: this.#agreedAt,
      hasConfirmedPrecompiles: this.#hasConfirmedPrecompiles,
    }
  }

  /**
   * Compares the node's reports with a config, and probes the node if its rules have yet to agree.
   *
   * @param config the config that gives every block its nearest rules
   */
  async update(evidence: RulesEvidence, config: ChainConfig): Promise<void> {
    const { head, ownConfig } = evidence
    const rules = unlessFault(() => config.rulesAt(head.number, head.timestamp))
    if (this.#isDev || rules === undefined) return

    const reached = forksIn(config.json).filter((fork) => hasReached(head, fork))
    this.#notePassedForks(reached, head)

    // Prefer the node's own config, because a stock node ignores what else the operator's file has.
    const sections = unknownSections(ownConfig ?? config.json)
    const precompiles = comparePrecompiles(evidence, rules)
    this.#configDifferences = [
      ...sections.map((key) => `this release does not know the section config.${key}`),
      ...(precompiles?.extra ?? []).map((address) => `the rules lack the node's precompile ${address}`),
    ]
    // A preset knows its precompiles, unless `eth_config` has more.
    this.#hasConfirmedPrecompiles = this.#isProbed
      ? precompiles?.isEqual === true
      : !precompiles?.extra.length
    if (!this.#isProbed) return

    const target = { head, rules, key: `${this.#client.connection?.().id} ${rules.fork} ${reached.length}` }
    if (target.key !== this.#target?.key) this.#awaitedProbes = 0
    this.#target = target
    if (this.#outcome?.kind === 'agrees') return

    const probed = this.#probe?.target
    const isNewHead = head.number !== probed?.head.number || target.key !== probed.key
    if (isNewHead && this.#awaitedProbes < AWAITED_PROBES_MAX) {
      this.#awaitedProbes++
      await this.#start(target)
    }

    // Also wait for the first probe if an overlapping update has started it.
    if (this.#latest === undefined) await this.#probe?.done
  }

  /** Repeats the probe if that is due. The pause after one that has not agreed starts at one tick, and doubles. */
  async tick(): Promise<void> {
    const target = this.#target
    if (target === undefined) return

    const isChanged = target.key !== this.#probe?.target.key
    if (isChanged) this.#failures = 0
    if (isChanged || --this.#ticksLeft <= 0) await this.#start(target)
  }

  /** Keeps the current findings for each fork since the last head, and forgets the forks that a reorg has undone. */
  #notePassedForks(reached: readonly ScheduledFork[], head: ChainPoint): void {
    const last = this.#target?.head ?? head
    const before = this.findings()
    this.#passed = [
      ...this.#passed.filter(({ fork }) => hasReached(head, fork)),
      ...reached.filter((fork) => !hasReached(last, fork)).map((fork) => ({ fork, before })),
    ]
  }

  #start(target: Target): Promise<void> {
    const done: Promise<void> = probeRules(this.#client, target.head, target.rules).then((outcome) => {
      if (this.#probe?.done === done) this.#adopt(outcome, target)
    })
    this.#probe = { target, done }
    return done
  }

  #adopt(outcome: ProbeOutcome, { head }: Target): void {
    const before = this.#latest
    this.#latest = outcome

    if (outcome.kind === 'agrees') {
      this.#outcome = outcome
      if (this.#configDifferences.length === 0) this.#agreedAt = head.timestamp
      this.#failures = 0
      this.#ticksLeft = REPEAT_TICKS
      return
    }

    this.#ticksLeft = Math.min(REPEAT_TICKS, 2 ** this.#failures++)
    if (outcome.kind === 'unanswered') return

    // Let a refusal end the trust only once it has recurred, because a node under load may fail in unknown words.
    const hasRecurred = before?.kind === 'differs' && before.reason === outcome.reason
    if (outcome.refusal === undefined || hasRecurred || this.#outcome === undefined) this.#outcome = outcome
  }
}

/** Returns why findings leave the rules untrusted, as a clause for the operator, or undefined if they do not. */
export function describeDifferences({ differences, refusal, problem }: CheckFindings): string | undefined {
  if (differences.length === 0) return problem
  return differences.join('; ') + (refusal === undefined ? '' : ` (${refusal})`)
}

/** Returns why the latest probe has had no outcome. */
function problemOf(latest: ProbeOutcome | undefined): string {
  if (latest?.kind !== 'unanswered') return "the node's EVM has not been probed"
  return `the node has not answered the probe of its EVM (${latest.problem})`
}

/** Compares the precompiles that `eth_config` reports for the head with those of its rules, if the node has that method. */
function comparePrecompiles(
  { report, head }: RulesEvidence,
  rules: Rules,
): { readonly extra: string[]; readonly isEqual: boolean } | undefined {
  // The report and the head are fetched together, so a fork may lie between them.
  const entry = report && [report.current, ...report.upcoming].findLast(({ at }) => at <= head.timestamp)
  if (entry === undefined) return undefined

  const own = precompilesOf(evmVersionOf(rules))
  const extra = entry.precompiles.filter((address) => !own.has(address))
  return { extra, isEqual: extra.length === 0 && entry.precompiles.length === own.size }
}
