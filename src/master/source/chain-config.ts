/**
 * Determines the chain's rules (`choose-rules.ts`) and keeps them current, because the execution client may be
 * upgraded or replaced. A new feed needs rules that agree with the client's. A running master that has none
 * keeps proving blocks under its last ones, and tells replicas to forward calls.
 */
import { type FeedRules, forksToAnnounce, mismatchFrom } from '#chain/fork/announced-forks.ts'
import { forksIn } from '#chain/fork/fork-schedule.ts'
import { configText, describeFork, UNNAMED_FORK_KEYS } from '#chain/fork/later-forks.ts'
import { reportedSince } from '#chain/fork/reported-rules.ts'
import { hasReached, isTimeFork, MISMATCH_KEY, type ScheduledFork } from '#chain/fork/rules.ts'
import { Fault } from '#lib/fault.ts'
import { type Logger, createProblemLog } from '#io/logger.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import {
  type Candidate,
  chooseRules,
  type ClientChain,
  describeRejections,
  differenceAtHead,
  isDecidedByReport,
  type RulesVerdict,
} from './choose-rules.ts'
import {
  fetchRulesEvidence,
  rememberRefusals,
  type RulesEvidence,
  unlessMalformed,
} from './rules-evidence.ts'

type Client = Pick<ExecutionClient, 'request' | 'connection'>

export interface ClientRules extends RulesVerdict {
  /** The config as JSON, for the executor. */
  readonly text: string
  /** False while this is still the feed's config. */
  readonly isChanged: boolean
  /** The forks for heartbeats. */
  readonly forks: readonly ScheduledFork[]
  /** Why replicas cannot run calls under the client's current rules, if that is so. */
  readonly mismatch: string | undefined
}

export interface RulesTracker {
  now(): ClientRules
  /**
   * Fetches the current rules from the client.
   *
   * @param timestamp if given, nothing is fetched if the client had reached this time at the last check
   * @throws Fault master/client-error, and the errors of ExecutionClient.request
   */
  refresh(timestamp?: number): Promise<ClientRules>
  /** Sets the function that is called after each change, before `refresh` returns. */
  onChange(listener: () => void): void
}

/** What a tracker remembers of its last check. */
interface Check {
  readonly round: number
  /** `eth_config` and the client's own config, as text. */
  readonly responses: string
  readonly hasReport: boolean
  /** The timestamp of the client's head. */
  readonly timestamp: number
}

/**
 * Returns the verdict on a client's rules, with the block at which it was reached.
 *
 * @throws Fault master/no-chain-config, chain/unsupported-rules, master/client-error, and the errors of
 *   ExecutionClient.request
 */
export async function fetchRules(
  client: Client,
  chain: ClientChain,
): Promise<RulesVerdict & Pick<RulesEvidence, 'head'>> {
  const evidence = await fetchRulesEvidence(client, chain.chainId)
  return { ...(await chooseRules(evidence, chain)), head: evidence.head }
}

/**
 * Checks that a new feed can be created with these rules.
 *
 * @throws Fault master/rules-mismatch
 */
export function requireAgreement(verdict: RulesVerdict): void {
  const isFileRejected = verdict.rejected.some(({ source }) => source === '--chain')
  if (verdict.confirmedBy !== 'nothing' && !isFileRejected) return
  const remedy = verdict.rejected.some(({ source }) => source === '--chain' || source === '--genesis')
    ? "make the file's config equal to the client's"
    : "pass the client's config or genesis file (--chain FILE), or upgrade drover if the client has a newer fork"
  throw new Fault(
    'master/rules-mismatch',
    `the chain's rules disagree with the execution client's (${describeRejections(verdict)}): ${remedy}`,
  )
}

/**
 * Checks that the client has not reached an unknown fork.
 *
 * @throws Fault chain/unsupported-rules
 */
export function requireSupported({ config }: Candidate, head: FeedRules['base']): void {
  const passed = config.unknownForks.find((fork) => hasReached(head, fork))
  if (passed === undefined) return
  throw new Fault(
    'chain/unsupported-rules',
    `the chain is past a fork that this release does not support (${describeFork(passed)}): upgrade drover`,
    { key: passed.key },
  )
}

/** Creates the tracker for a feed. Until its first `refresh`, it has the feed's config. */
export function trackRules(
  client: Client,
  { chain, feed }: { readonly chain: ClientChain; readonly feed: FeedRules & Candidate },
  log: Logger,
): RulesTracker {
  const problem = createProblemLog(log, {
    message: 'cannot read fork schedule from execution client; a new fork would activate without warning',
    resolved: 'fork schedule of execution client is readable again',
  })
  const evidenceClient = rememberRefusals(client)
  const activated = new Set<string>()
  const feedText = configText(feed.config.json)
  const rulesOf = (verdict: RulesVerdict, evidence?: RulesEvidence): ClientRules => {
    const own = unlessMalformed(() => forksIn(evidence?.ownConfig ?? {})) ?? []
    const named = [...own, ...forksIn(chain.given?.config.json ?? {})]
    const announced = forksToAnnounce(verdict.config, feed, { named, activated })
    const uncertainFrom = verdict.confirmedBy === 'nothing' ? 0 : verdict.uncertainFrom
    const text = configText(verdict.config.json)
    const mismatch =
      verdict.confirmedBy === 'nothing'
        ? describeRejections(verdict)
        : announced.some(({ key }) => key === MISMATCH_KEY)
          ? 'the feed was created with other rules'
          : undefined
    const forks = uncertainFrom === undefined ? announced : [...announced, mismatchFrom(uncertainFrom)]
    return { ...verdict, text, isChanged: text !== feedText, forks, mismatch }
  }
  let rules = rulesOf({ ...feed, confirmedBy: 'latest block', rejected: [], missingAtClient: [] })
  let last: Check | undefined
  let rounds = 0
  let listener = (): void => {}

  const stillHolds = async (evidence: RulesEvidence): Promise<boolean> =>
    rules.confirmedBy !== 'nothing' &&
    evidence.head.timestamp < (rules.uncertainFrom ?? Number.POSITIVE_INFINITY) &&
    (isDecidedByReport(rules.config, evidence, chain) ||
      (await differenceAtHead(rules.config, evidence, chain)) === undefined)

  return {
    now: () => rules,
    onChange(given) {
      listener = given
    },
    async refresh(timestamp) {
      // A dev node schedules no forks.
      if (last !== undefined && (chain.isDev || (timestamp ?? Number.POSITIVE_INFINITY) <= last.timestamp))
        return rules
      const round = ++rounds
      const evidence = await fetchRulesEvidence(evidenceClient, chain.chainId)
      const { head, report, ownConfig } = evidence
      if (chain.isDev || (report ?? ownConfig)) problem.resolved()
      else problem.report({ reason: 'the client serves neither eth_config nor its chain config' })
      // A client that syncs again reports forks from before the time that the config describes.
      if (!chain.isDev && head.timestamp < (reportedSince(rules.config) ?? 0)) return rules
      // Headers cannot show what `eth_config` has shown, so only that method can end a mismatch that it caused.
      if (report === undefined && last?.hasReport && rules.confirmedBy === 'nothing') return rules
      const responses = configText({ report, ownConfig })
      const isSame = responses === last?.responses && (await stillHolds(evidence))
      const verdict = isSame ? undefined : await chooseRules(evidence, chain, rules)
      if (round < (last?.round ?? 0)) return rules // a later call has finished first
      const before = last && rules
      last = { round, responses, hasReport: report !== undefined, timestamp: head.timestamp }
      if (verdict !== undefined) rules = rulesOf(verdict, evidence)
      for (const fork of rules.forks) if (isNamed(fork) && hasReached(head, fork)) activated.add(fork.key)
      if (before !== undefined && summaryOf(before) === summaryOf(rules)) return rules
      logVerdict(rules, log)
      listener()
      return rules
    },
  }
}

function isNamed(fork: ScheduledFork): boolean {
  return isTimeFork(fork) && ![MISMATCH_KEY, ...Object.values(UNNAMED_FORK_KEYS)].includes(fork.key)
}

function summaryOf({ text, forks, source, missingAtClient }: ClientRules): string {
  return `${text} ${configText(forks)} ${source} ${missingAtClient.length}`
}

function logVerdict(verdict: RulesVerdict, log: Logger): void {
  const { source, confirmedBy, rejected } = verdict
  if (confirmedBy === 'nothing') return // the condition `fork/mismatch` reports it
  // An incomplete config from the client is common, and no reason to act.
  const isExpected = rejected.every((one) => one.source === 'client config')
  const fields = {
    source,
    confirmedBy,
    ...(rejected.length > 0 && { rejected: describeRejections(verdict) }),
  }
  if (isExpected) log.info('chose chain rules', fields)
  else log.warn('execution client has other rules than expected; using its rules', fields)
}
