/**
 * Determines the chain's rules (`choose-rules.ts`) and keeps them current, because the node may be upgraded
 * or replaced. A *config* is the chain's fork schedule in geth's format, and `eth_config` is the node's
 * report of its current and next forks (EIP-7910).
 *
 * For each block it decides whether the rules are *trusted*, so that replicas may run calls under them
 * (`ethereum/chain/fork/trust.ts`). They are not trusted:
 * - after an *unknown* fork, for which this release has no rules, or an *untested* one, whose rules have
 *   never run against a real node;
 * - after a valid block has failed execution;
 * - during a *mismatch*, in which the config may differ from the node's;
 * - on a chain without a preset, while the node *differs* from them or has yet to be probed (`rules-check.ts`).
 *
 * Masters publish the forks, and their *evidence* on which blocks have succeeded or failed, in their
 * heartbeats on the feed. A master never stops because of a config: without trusted rules it proves blocks by
 * other means, and replicas forward calls.
 */
import { type FeedRules, forksToAnnounce, mismatchFrom } from '#ethereum/chain/fork/announced-forks.ts'
import { forksIn } from '#ethereum/chain/fork/fork-keys.ts'
import { endsRules, lacksRules, nearestConfig, otherChain } from '#ethereum/chain/fork/fork-schedule.ts'
import { configText, isUnnamed, UNNAMED_FORK_KEYS } from '#ethereum/chain/fork/later-forks.ts'
import { reportedSince } from '#ethereum/chain/fork/reported-rules.ts'
import {
  type ChainConfig,
  CONFIG_KEY,
  describeFork,
  DIFFERENCE_KEY,
  hasReached,
  isTimeFork,
  MISMATCH_KEY,
  PRECOMPILES_KEY,
  type Rules,
  type ScheduledFork,
} from '#ethereum/chain/fork/rules.ts'
import {
  type ChainPoint,
  type FeedRecords,
  type NodeDifference,
  type RulesRecord,
  RulesTrust,
  type SuspectBlock,
} from '#ethereum/chain/fork/trust.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { type Logger, createProblemLog } from '#base/io/logger.ts'
import type { UntrustedRules } from '#cluster/link/codec/master-status.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import {
  type Candidate,
  chooseRules,
  type ClientChain,
  describeRejections,
  differenceAtHead,
  differenceInHeader,
  isDecidedByReport,
  type RulesVerdict,
} from './choose-rules.ts'
import { describeDifferences, type RulesCheck } from './rules-check.ts'
import { fetchPoint, fetchRulesEvidence, reuseConfigResponses, type RulesEvidence } from './rules-evidence.ts'

type Client = Pick<ExecutionClient, 'request' | 'connection'>

export interface ClientRules extends RulesVerdict {
  /**
   * The config as JSON, for the thread that executes blocks. After an unknown fork, it gives each block the
   * nearest rules.
   */
  readonly text: string
  /** The forks that replicas must add to the feed's config. */
  readonly forks: readonly ScheduledFork[]
  /** Why replicas cannot run calls under the node's current rules, if that is so. */
  readonly mismatch: string | undefined
}

/** The rules for one block. Its frame is `withoutRules` unless they are trusted. */
export type BlockRules =
  | { readonly kind: 'trusted'; readonly chainConfig: string; readonly nearest: Rules }
  | {
      readonly kind: 'untrusted'
      readonly chainConfig: string
      readonly nearest: Rules
      readonly reason: string
    }
  | { readonly kind: 'none'; readonly reason: string }

/**
 * The chain's rules, and which of them are trusted. `rulesFor`, `untrusted` and `record` are not pure: they first take
 * in what has been learned since the last call, and the first two may then notify the listeners.
 */
export interface RulesTracker {
  now(): ClientRules
  /**
   * Fetches the current rules from the node.
   *
   * @throws Fault master/client-error, and the errors of ExecutionClient.request
   */
  refresh(): Promise<ClientRules>
  /** Probes the node again if that is due. Call it every five seconds, after `refresh`. */
  probe(): Promise<void>
  /** Returns the rules for a block of the node's chain. Call it after `report` for the block's parent. */
  rulesFor(block: ChainPoint): BlockRules
  /**
   * Records the outcome of executing a block. Call it before the block is published. Report `failed` only for
   * a block that another source has proven, or that the feed skips.
   */
  report(block: ChainPoint, outcome: 'matched' | 'failed'): void
  /** Remembers, also across a restart, a block that has failed but is not proven yet. Undefined forgets it. */
  setSuspect(block: Omit<SuspectBlock, 'rules'> | undefined): void
  /** Returns the block from `setSuspect`, unless its rules have been corrected since. */
  suspect(): SuspectBlock | undefined
  /** Lists the entries for heartbeats: the forks, and what replicas must know of the check of the node. */
  announcedForks(): readonly ScheduledFork[]
  /**
   * Returns this master's evidence on the rules, for heartbeats, or undefined until the feed has been read.
   */
  record(): RulesRecord | undefined
  /** Describes the rules at the node's head for the operator, unless they are trusted. */
  untrusted(): UntrustedRules | undefined
  /**
   * Lists the unknown and untested forks that the node has yet to reach, and after which the rules would not
   * be trusted.
   */
  ahead(): readonly ScheduledFork[]
  /** Returns what the node has last reported, or undefined before the first `refresh`. */
  reported(): ReportedRules | undefined
  /** Sets the function that is called after each change that replicas or other masters must learn of. */
  onChange(listener: () => void): void
}

/** A node's own account of its chain and its forks, whichever config has been chosen. */
export interface ReportedRules
  extends Pick<ClientChain, 'chainId' | 'genesis'>,
    Pick<RulesEvidence, 'ownConfig' | 'report'> {
  readonly head: ChainPoint
  /** The config in use. */
  readonly config: ChainConfig['json']
  /** The ID of the connection on which the node has reported. */
  readonly connectionId: number | undefined
}

/** The chain and the feed whose rules are tracked. */
export interface RulesSubject {
  readonly chain: ClientChain
  readonly feed: FeedRules & Candidate
  /** The value of `--trust-rules-at`: the block at which the operator declares the rules trusted. */
  readonly trustRulesAt?: number | undefined
  /** Checks the chosen rules against the node's EVM. A trial, which publishes nothing, has none. */
  readonly check?: RulesCheck
  /** Returns the masters' evidence on the rules from the feed, or undefined until the feed has been read. */
  records(): FeedRecords | undefined
}

/** What a tracker remembers of its last check. */
interface Check {
  /** The check's sequence number. Checks may overlap. */
  readonly round: number
  /**
   * `eth_config`, the node's own config and the unknown forks that were reached, as text, to detect a change.
   */
  readonly inputs: string
  /** Whether the node served `eth_config`. */
  readonly hasReport: boolean
  readonly head: ChainPoint
}

/** The remedy for a fork that is known to change the rules. An incomplete config looks like such a fork. */
export const LACKING_RULES_REMEDY =
  "upgrade drover once it has rules for this fork, which changes execution; if the node's config merely omits forks that drover knows, pass the complete one to the masters (--chain FILE)"
/** The remedy for a node whose reported config omits forks that it runs. */
export const COMPLETE_CONFIG_REMEDY =
  "the node does not report all its forks, so pass the chain's complete config to the masters (--chain FILE)"
/** The remedy for a node that has not answered the probe of its EVM. */
const PROBE_REMEDY =
  'if this lasts, let the node serve eth_call and eth_estimateGas with state overrides, or see --trust-rules-at'
/** The remedy for a chain whose config is unknown or wrong. */
const PASS_CONFIG =
  "pass the node's config or genesis file to the masters (--chain FILE), or connect them over IPC (--client ipc:PATH), or upgrade drover"

/**
 * Chooses the rules for a node, and returns them with the head at which they were checked.
 *
 * @throws Fault master/no-chain-config, master/client-error, and the errors of ExecutionClient.request
 */
export async function fetchRules(
  client: Client,
  chain: ClientChain,
): Promise<RulesVerdict & Pick<RulesEvidence, 'head'> & { readonly evidence: RulesEvidence }> {
  const evidence = await fetchRulesEvidence(client, chain.chainId)
  return { ...(await chooseRules(evidence, chain)), head: evidence.head, evidence }
}

/**
 * Checks that the file from `--chain`, if there is one, agrees with the node. A new feed requires that.
 *
 * @throws Fault master/rules-mismatch
 */
export function requireAgreement(verdict: RulesVerdict): void {
  if (!verdict.rejected.some(({ source }) => source === '--chain')) return
  throw new Fault(
    'master/rules-mismatch',
    `the chain's rules disagree with the node's (${describeRejections(verdict)}): make the file's config equal to the node's, or pass only the chain ID`,
  )
}

/**
 * Returns whether the config that the node reports disagrees with what the node does, while neither a file
 * from `--chain` nor a built-in preset has been rejected too.
 */
export function isOwnConfigRejected({ rejected }: Pick<RulesVerdict, 'rejected'>): boolean {
  const sources = rejected.map(({ source }) => source)
  return sources.includes('node config') && !sources.includes('--chain') && !sources.includes('preset')
}

/**
 * Describes a chain that runs permanently without rules from this block on. Returns undefined for any other
 * chain.
 */
export function describeEndOfRules(
  { unknownForks, json }: ChainConfig,
  block: ChainPoint,
): string | undefined {
  const end = unknownForks.find((fork) => hasReached(block, fork) && endsRules(fork, json))
  return end && `this chain runs without rules from its fork ${describeFork(end)} on`
}

/** Creates the tracker for a feed. Until its first `refresh`, it has the feed's config. */
export function trackRules(client: Client, subject: RulesSubject, log: Logger): RulesTracker {
  return new Tracker(client, subject, log)
}

class Tracker implements RulesTracker {
  readonly #client: Client
  readonly #connectionId: () => number | undefined
  readonly #subject: RulesSubject
  readonly #log: Logger
  readonly #problem: ReturnType<typeof createProblemLog>

  readonly #trust: RulesTrust
  /** Keys of the forks that replicas may have stored as active. */
  readonly #activated = new Set<string>()
  #rules: ClientRules & { readonly nearest: ChainConfig }
  #last: Check | undefined
  #reported: Omit<ReportedRules, 'config'> | undefined
  #rounds = 0

  #listener = (): void => {}
  /** The state that the listener was last called for, as text. */
  #announced = ''

  constructor(client: Client, subject: RulesSubject, log: Logger) {
    this.#client = reuseConfigResponses(client)
    this.#connectionId = () => client.connection?.().id
    this.#subject = subject
    this.#log = log
    this.#problem = createProblemLog(log, {
      message: 'cannot read fork schedule from node; a new fork would activate without warning',
      resolved: 'fork schedule of node is readable again',
    })

    this.#trust = new RulesTrust(subject.trustRulesAt)
    this.#trust.locate({ number: 0, timestamp: subject.chain.genesis.timestamp })
    this.#rules = this.#rulesOf({
      ...subject.feed,
      confirmedBy: 'latest block',
      rejected: [],
      missingAtClient: [],
    })
  }

  now(): ClientRules {
    return { ...this.#rules, forks: this.#forks() }
  }

  reported(): ReportedRules | undefined {
    return this.#last && this.#reported && { ...this.#reported, config: this.#rules.config.json }
  }

  onChange(listener: () => void): void {
    this.#listener = listener
  }

  async refresh(): Promise<ClientRules> {
    // Check a development node, such as anvil, only once, because it schedules no forks.
    if (this.#last === undefined || !this.#subject.chain.isDev) await this.#check()
    if (this.#last !== undefined) this.#observe(this.#last.head)
    return this.now()
  }

  async probe(): Promise<void> {
    await this.#subject.check?.tick()
    if (this.#last !== undefined) this.#observe(this.#last.head)
  }

  rulesFor(block: ChainPoint): BlockRules {
    this.#observe(block)
    return this.#judge(block)
  }

  report(block: ChainPoint, outcome: 'matched' | 'failed'): void {
    const { config } = this.#rules
    const wasTrusted = this.rulesFor(block).kind === 'trusted'

    // Do not record a failure during a config mismatch, which explains it, and ends when the config is corrected.
    if (outcome === 'matched') this.#trust.matched(config, block, { wasTrusted })
    else if (this.#mismatchAt(block) === undefined) this.#trust.failed(config, block)
    this.#announce()
  }

  setSuspect(block: Omit<SuspectBlock, 'rules'> | undefined): void {
    const isNew = block !== undefined && block.hash !== this.suspect()?.hash
    this.#trust.setSuspect(this.#rules.config, block)

    // Send a heartbeat at once if the block would end the trust, because only the feed outlives this process.
    if (isNew && this.#judge(block).kind === 'trusted') this.#listener()
  }

  suspect(): SuspectBlock | undefined {
    this.#merge()
    return this.#trust.suspect(this.#rules.config)
  }

  announcedForks(): readonly ScheduledFork[] {
    const forks = this.#forks()

    // A difference may also concern blocks that are already marked as trusted. Announce it only if no other
    // master trusts its rules, so that one faulty node does not move all calls, and if no fork explains it.
    const head = this.#last?.head
    const differences = head === undefined ? [] : this.#openDifferences(head)
    const isExplained = head && forks.some((fork) => fork.isTrusted === false && hasReached(head, fork))
    const isShared = this.#subject.records()?.others.every(({ isUntrusted }) => isUntrusted)
    if (differences.length > 0 && isShared && !isExplained) {
      const at = Math.min(...differences.map(({ timestamp }) => timestamp))
      return [...forks, { key: DIFFERENCE_KEY, at, isTrusted: false }]
    }

    const isUnconfirmed = this.#subject.check?.findings().hasConfirmedPrecompiles === false
    return isUnconfirmed ? [...forks, { key: PRECOMPILES_KEY, at: 0, isTrusted: true }] : forks
  }

  record(): RulesRecord | undefined {
    if (!this.#merge()) return undefined

    const head = this.#last?.head
    const isUntrusted = head !== undefined && this.#judge(head).kind !== 'trusted'
    return { ...this.#trust.record(this.#rules.config), ...(isUntrusted && { isUntrusted }) }
  }

  untrusted(): UntrustedRules | undefined {
    const head = this.#last?.head
    const rules = head && this.rulesFor(head)
    if (head === undefined || rules === undefined || rules.kind === 'trusted') return undefined

    const { reason } = rules

    // Without any rules, only a later release can help if the config is the node's own, or belongs to a chain
    // that Drover has no rule set for. Otherwise the right config may be all that is missing.
    if (rules.kind === 'none') {
      const isReadable =
        this.#rules.source === 'node config' || otherChain(this.#rules.config.json) !== undefined
      return { reason, remedy: isReadable ? 'upgrade drover once it supports this chain' : PASS_CONFIG }
    }

    if (this.#mismatchAt(head) !== undefined)
      return { reason, remedy: isOwnConfigRejected(this.#rules) ? COMPLETE_CONFIG_REMEDY : PASS_CONFIG }

    // No remedy exists after a fork whose rules no release is meant to have.
    const { config } = this.#rules
    const end = describeEndOfRules(config, head)
    if (end !== undefined) return { reason: end, remedy: '' }

    if (reason === this.#subject.check?.findings().problem) return { reason, remedy: PROBE_REMEDY }

    // `matched` counts the blocks in a row that these rules have executed correctly. That does not help after
    // a fork that is known to change execution. After any other, the operator may declare the rules trusted.
    const { matched } = this.#trust.record(config)
    if (config.unknownForks.some((fork) => hasReached(head, fork) && lacksRules(fork, config.json)))
      return {
        reason,
        matched,
        remedy: LACKING_RULES_REMEDY,
      }

    const { trustRulesAt = 0 } = this.#subject
    const ahead = trustRulesAt > head.number ? ` (${trustRulesAt} has no effect before that block)` : ''
    return {
      reason,
      matched,
      remedy: `upgrade drover, or run \`drover compare --untrusted-rules\` and, if it finds no difference, restart the masters with --trust-rules-at ${head.number}${ahead}`,
    }
  }

  ahead(): readonly ScheduledFork[] {
    const head = this.#last?.head
    if (head && describeEndOfRules(this.#rules.config, head) !== undefined) return []
    return this.#forks().filter((fork) => fork.isTrusted === false && !(head && hasReached(head, fork)))
  }

  /**
   * Fetches the node's config, `eth_config` and latest block, and chooses the rules again if they no longer
   * fit.
   */
  async #check(): Promise<void> {
    const round = ++this.#rounds
    const { chainId, isDev } = this.#subject.chain
    const connectionId = this.#connectionId()
    const evidence = await fetchRulesEvidence(this.#client, chainId)
    const { head, report, ownConfig } = evidence
    if (isDev || (report ?? ownConfig)) this.#problem.resolved()
    else this.#problem.report({ reason: 'the node serves neither eth_config nor its chain config' })

    // Keep the last config and `eth_config` if the node has refused them this time.
    if (round >= (this.#last?.round ?? 0))
      this.#reported = {
        chainId,
        genesis: this.#subject.chain.genesis,
        head,
        connectionId,
        ownConfig: ownConfig ?? this.#reported?.ownConfig,
        report: report ?? this.#reported?.report,
      }

    // Ignore a node that is syncing old blocks again. A config that was built from `eth_config` lacks the
    // chain's earlier forks, so it cannot be compared with a head from before it applies.
    const rules = this.#rules
    const last = this.#last
    if (!isDev && head.timestamp < (reportedSince(rules.config) ?? 0)) return

    // If `eth_config` has revealed a mismatch and is unavailable now, keep the mismatch, because headers
    // alone cannot show it.
    if (report === undefined && last?.hasReport && rules.confirmedBy === 'nothing') return

    // Choose the rules again, unless the inputs are unchanged and the node's head still matches them. Merge
    // the feed's evidence first, so that `reached`, the unknown forks that the chain has reached, includes
    // what other masters saw.
    this.#merge()
    const chain = { ...this.#subject.chain, reached: this.#trust.reachedForks() }
    const inputs = configText({ report, ownConfig, reached: chain.reached })
    const isSame = inputs === last?.inputs && (await stillHolds(rules, evidence, chain))
    const verdict = isSame ? undefined : await chooseRules(evidence, chain, rules)

    // Fetch the timestamps of the blocks that an unknown fork or `--trust-rules-at` names by number, because
    // `RulesTrust` needs them.
    for (const number of this.#trust.blocksToLocate((verdict ?? rules).config, head.number)) {
      const block = await fetchPoint(this.#client, number)
      if (block?.number === number) this.#trust.locate(block)
    }

    // Check the rules against the node's EVM before any block can get them.
    const { confirmedBy, config } = verdict ?? rules
    if (confirmedBy !== 'nothing' && round >= (this.#last?.round ?? 0))
      await this.#subject.check?.update(evidence, verdict ? nearestConfig(config) : rules.nearest)

    if (round < (this.#last?.round ?? 0)) return // a later check has finished first
    this.#adopt({ round, inputs, hasReport: report !== undefined, head }, verdict, evidence)
  }

  /**
   * Stores the result of a check, and logs the rules if they are new. `verdict` is the newly chosen config,
   * or undefined if the rules stay the same.
   */
  #adopt(check: Check, verdict: RulesVerdict | undefined, evidence: RulesEvidence): void {
    const before = this.#last && this.#rules
    this.#last = check
    if (verdict !== undefined) this.#rules = this.#rulesOf(verdict, evidence)

    for (const fork of this.#rules.forks) {
      if (isNamed(fork) && hasReached(check.head, fork)) this.#activated.add(fork.key)
    }

    if (before === this.#rules) return
    if (before === undefined || summaryOf(before) !== summaryOf(this.#rules))
      logVerdict(this.#rules, this.#log)
  }

  /**
   * Completes the chosen rules with the config for executing blocks, the forks to announce, and any mismatch.
   */
  #rulesOf(verdict: RulesVerdict, evidence?: RulesEvidence) {
    const { chain, feed } = this.#subject
    const { config } = verdict

    // `named` has the forks whose keys come from the node's own config or from `--chain`, so that this master
    // has not had to guess them.
    const named = [...forksIn(evidence?.ownConfig ?? {}), ...forksIn(chain.given?.config.json ?? {})]
    const announced = forksToAnnounce(config, feed, { named, activated: this.#activated })

    const nearest = nearestConfig(config)
    const text = configText(nearest.json)

    // There is a mismatch if no config agrees with the node, or if the chosen one cannot be announced as a
    // change to the feed's config, which `forksToAnnounce` signals with `MISMATCH_KEY`.
    const isRejected = verdict.confirmedBy === 'nothing' && config.noRules === undefined
    let mismatch: string | undefined
    if (isRejected) mismatch = `no config agrees with the node (${describeRejections(verdict)})`
    else if (announced.some(({ key }) => key === MISMATCH_KEY))
      mismatch = 'the feed was created with other rules, which only a new feed can correct'

    // Announce the time from which the node may have other rules as a pseudo-fork, from which on replicas
    // forward calls.
    const uncertainFrom = isRejected ? 0 : verdict.uncertainFrom
    const forks = uncertainFrom === undefined ? announced : [...announced, mismatchFrom(uncertainFrom)]
    return { ...verdict, nearest, text, forks, mismatch }
  }

  /** Returns a block's rules and whether they are trusted, without recording the block. */
  #judge(block: ChainPoint): BlockRules {
    const { config, text: chainConfig } = this.#rules

    let nearest: Rules
    try {
      nearest = this.#rules.nearest.rulesAt(block.number, block.timestamp)
    } catch (error) {
      if (faultCode(error) !== 'chain/unknown-fork') throw error
      return { kind: 'none', reason: messageOf(error) }
    }

    const reason =
      this.#mismatchAt(block) ?? this.#trust.objection(config, block) ?? this.#checkObjection(block)
    return reason === undefined
      ? { kind: 'trusted', chainConfig, nearest }
      : { kind: 'untrusted', chainConfig, nearest, reason }
  }

  /** Returns why the check of the node leaves the rules of a block untrusted, if it does. */
  #checkObjection(block: ChainPoint): string | undefined {
    const findings = this.#subject.check?.findingsAt(block)
    if (findings === undefined) return undefined

    const differences = this.#openDifferences(block).map(({ reason }) => reason)
    const problem = this.#trust.isDeclared() ? undefined : findings.problem
    return describeDifferences({ ...findings, differences, problem })
  }

  /** Lists the node's differences from the rules of a block, except those that the operator has accepted. */
  #openDifferences(block: ChainPoint): NodeDifference[] {
    return this.#trust.openDifferences(this.#subject.check?.findingsAt(block).differences ?? [])
  }

  /** Returns why the config may not be the node's at a block, or undefined if it is confirmed there. */
  #mismatchAt(block: ChainPoint): string | undefined {
    const { forks, mismatch = 'the node has not confirmed the rules' } = this.#rules
    return forks.some((fork) => fork.key === MISMATCH_KEY && hasReached(block, fork)) ? mismatch : undefined
  }

  /**
   * Returns the forks to announce. Each unknown or untested fork has `isTrusted` set to whether it is
   * trusted.
   */
  #forks(): readonly ScheduledFork[] {
    const { config, forks } = this.#rules
    const open = [...config.unknownForks, ...(config.untestedForks ?? [])]
    return forks.map((fork) => {
      const found = open.find((one) => describeFork(one) === describeFork(fork))
      return found === undefined ? fork : { ...fork, isTrusted: this.#trust.trusts(config, found) }
    })
  }

  /** Merges the evidence on the feed. Returns false if the feed has not been read yet. */
  #merge(): boolean {
    const records = this.#subject.records()
    if (records !== undefined) this.#trust.merge(this.#rules.config, records)
    return records !== undefined
  }

  /** Records that the node's chain has reached a block, and announces any change that follows from it. */
  #observe(block: ChainPoint): void {
    // Wait for the feed's evidence. It may show that blocks after an unknown fork have already been executed
    // under trusted rules, so that the fork is harmless. Without it, such a fork would stay untrusted
    // forever.
    if (this.#merge()) {
      this.#trust.observe(this.#rules.config, block)
      this.#recordDifferences(this.#last?.head ?? block)
    }
    this.#announce()
  }

  /** Records the node's differences, which date from `head` unless a master has seen them before. */
  #recordDifferences({ number }: ChainPoint): void {
    const { differences = [], agreedAt = -1 } = this.#subject.check?.findings() ?? {}
    for (const reason of differences) this.#trust.differs({ reason, number, timestamp: agreedAt + 1 })
  }

  /** Calls the listener if the forks have changed, or the rules under which a valid block has failed, or the check's result. */
  #announce(): void {
    const { failed } = this.#trust.record(this.#rules.config)
    // Leave out the details of a failure, because further failures of the same rules can wait for the next
    // heartbeat.
    const summary = configText({
      forks: this.announcedForks(),
      failed: failed && [failed.rules, failed.trustedAt],
      objection: this.#last && this.#checkObjection(this.#last.head),
    })
    if (summary === this.#announced) return

    this.#announced = summary
    this.#listener()
  }
}

/** Returns whether confirmed rules still match the node's head, so that they need not be chosen again. */
async function stillHolds(rules: ClientRules, evidence: RulesEvidence, chain: ClientChain): Promise<boolean> {
  const { config, confirmedBy, uncertainFrom = Number.POSITIVE_INFINITY } = rules
  if (confirmedBy === 'nothing' || evidence.head.timestamp >= uncertainFrom) return false

  // The inputs are unchanged, so a config that `eth_config` has confirmed needs only a check of the header.
  // Any other is also compared with the node's EVM.
  const difference = isDecidedByReport(config, evidence, chain)
    ? differenceInHeader(config, evidence.head)
    : await differenceAtHead(config, evidence, chain)
  return difference === undefined
}

/** Returns whether a fork is scheduled by time and has a real name, and is not a placeholder. */
function isNamed(fork: ScheduledFork): boolean {
  const placeholders: readonly string[] = [MISMATCH_KEY, CONFIG_KEY, UNNAMED_FORK_KEYS.blobs]
  return isTimeFork(fork) && !isUnnamed(fork) && !placeholders.includes(fork.key)
}

function summaryOf({ text, forks, source, missingAtClient }: ClientRules): string {
  return `${text} ${configText(forks)} ${source} ${missingAtClient.length}`
}

function logVerdict(verdict: RulesVerdict, log: Logger): void {
  const { source, confirmedBy, rejected } = verdict
  if (confirmedBy === 'nothing') return // the condition `fork/no-rules` reports it

  // Do not warn if only the node's own config was rejected, because it is often incomplete, and needs no
  // action.
  const isExpected = rejected.every((one) => one.source === 'node config')
  const fields = {
    source,
    confirmedBy,
    ...(rejected.length > 0 && { rejected: describeRejections(verdict) }),
  }

  if (isExpected) log.info('chose chain rules', fields)
  else log.warn('node has other rules than expected; using its rules', fields)
}
