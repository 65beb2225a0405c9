/**
 * Chooses the chain's rules, by finding a *config* (a fork schedule in geth's format) that agrees with the
 * node. The candidates are, in order: the operator's file, the built-in *preset* of a known genesis, the
 * node's own config, and the config in use.
 *
 * The first that agrees with the node's `eth_config` (EIP-7910, here the `report`) is chosen
 * (`ethereum/chain/fork/agreement.ts`), if it also matches the node's latest header. `eth_config` cannot
 * decide if the node lacks it, if the chain's rules are not Ethereum's, or for a *dev node* (a node for local
 * development, such as anvil). A candidate must then match that header and the node's EVM. A chain without a
 * file or a preset may also run on `eth_config` alone. If there is no candidate at all, the chain is followed
 * without rules.
 *
 * A fork is *unknown* if this release has no rules for it.
 *
 * Invariant: no config is confirmed that the latest header contradicts, unless the node is a dev node.
 */
import { jsonBytes, type JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { type Agreement, agreeWithReport, withUnnamedForks } from '#ethereum/chain/fork/agreement.ts'
import { firstDifference } from '#ethereum/chain/fork/announced-forks.ts'
import { forksIn } from '#ethereum/chain/fork/fork-keys.ts'
import {
  configWithoutRules,
  isEthereumConfig,
  isForkKey,
  knownForksIn,
  nearestConfig,
  parseChainConfig,
} from '#ethereum/chain/fork/fork-schedule.ts'
import {
  forksAfter,
  hasIncompleteForks,
  isUnnamed,
  NEVER,
  withForks,
} from '#ethereum/chain/fork/later-forks.ts'
import { presetOf } from '#ethereum/chain/fork/presets.ts'
import { configAtFork, reportedConfig } from '#ethereum/chain/fork/reported-rules.ts'
import {
  type ChainConfig,
  isActive,
  isTimeFork,
  type Rules,
  type ScheduledFork,
} from '#ethereum/chain/fork/rules.ts'
import { ethereumFamily, normalizeConfig, separateEip170 } from '#ethereum/chain/ethereum/schedule.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { FORK_FIELDS } from '#ethereum/chain/header/header-rules.ts'
import { type RulesEvidence, unlessMalformed } from './rules-evidence.ts'

export type RulesSource =
  '--chain' | '--genesis' | 'preset' | 'node config' | 'feed' | 'eth_config' | 'latest block' | 'none'

export interface Candidate {
  readonly source: RulesSource
  readonly config: ChainConfig
}

/** The chain that a node is on. */
export interface ClientChain {
  readonly chainId: bigint
  readonly genesis: Pick<Header, 'hash' | 'timestamp'>
  /** True for a dev node (dev-node.ts), whose `eth_config` and headers are not exact. */
  readonly isDev: boolean
  /** The config from the operator's file. */
  readonly given?: Candidate | undefined
  /** The unknown forks that the chain is known to have reached. They are added to every candidate. */
  readonly reached?: readonly ScheduledFork[]
}

/** The outcome of the choice: the chosen config, and how well the node has confirmed it. */
export interface RulesVerdict extends Candidate {
  /** What confirmed the config. With `nothing`, no candidate agrees with the node, and `rejected` says why. */
  readonly confirmedBy: 'eth_config' | 'latest block' | 'nothing'
  /** The candidates that came first and disagree with the node. */
  readonly rejected: readonly { readonly source: RulesSource; readonly reason: string }[]
  /**
   * Forks of the preset or the operator's file that the node does not schedule, which suggests that the node
   * is outdated.
   */
  readonly missingAtClient: readonly ScheduledFork[]
  /** From this timestamp on, the node may have other rules than `config`. */
  readonly uncertainFrom?: number | undefined
}

/** The config in use, which is the previous choice or the feed's config. */
type InUse = Candidate & Partial<Pick<RulesVerdict, 'confirmedBy'>>

/** Whether a candidate's past forks are checked against the fork id in `eth_config`, or are taken on trust. */
type History = 'checked' | 'trusted'

/** One header field for each fork that has added any. */
const HEADER_FIELDS = FORK_FIELDS.filter(([, fork], i) => fork !== FORK_FIELDS[i - 1]?.[1])

/**
 * Chooses the rules for a node. Returns, in this order of preference:
 * 1. the first candidate that agrees with the node;
 * 2. a config that is derived from the node's responses, and agrees with it;
 * 3. an unconfirmed config: the one in use, or else the first candidate, or else one without rules.
 *
 * @throws Fault master/no-chain-config for a dev node without a candidate, and the errors of
 * ExecutionClient.request
 */
export async function chooseRules(
  evidence: RulesEvidence,
  chain: ClientChain,
  inUse?: InUse,
): Promise<RulesVerdict> {
  const presetJson = presetOf(chain.genesis.hash)
  const preset = presetJson && ({ source: 'preset', config: parseChainConfig(presetJson) } as const)
  /** The config that the chain should have, whatever the node reports. */
  const fileOrPreset = chain.given ?? preset

  // `own` is the node's own config, if it reports one that can be parsed.
  const ownJson = withoutRestatedForks(evidence, preset?.config)
  const ownOrFault = parseOwn(ownJson)
  const own = ownOrFault instanceof Fault ? undefined : ownOrFault

  // Stop if the operator's file, or the node's own config on a chain without a preset, belongs to a chain for
  // which Drover has no rule set. Another candidate might pass wrongly, because `eth_config` cannot reveal
  // that the rules differ.
  const foreign = [preset ? undefined : own, chain.given].find((one) => one?.config.noRules !== undefined)
  if (foreign !== undefined) return unconfirmed(foreign, [])

  const candidates = orderCandidates(evidence, chain, { preset, own, inUse })
  const ownForks = forksOfClient(ownJson ?? {}, chain)
  const rejected: RulesVerdict['rejected'][number][] = []

  /** Returns the result for a candidate that agrees with the node. Otherwise records why it does not. */
  const attempt = async (candidate: Candidate, history: History) => {
    const { source, config } = candidate
    const checked = await check(withReached(config, chain), ownForks, { evidence, chain, history })
    const outcome = candidate === own ? unlessHistoryUnknown(config, checked, evidence, chain) : checked
    if ('difference' in outcome) {
      if (!rejected.some((one) => one.source === source))
        rejected.push({ source, reason: outcome.difference })
      return undefined
    }

    // `eth_config` has confirmed the config either just now, or when the config in use was chosen.
    const wasConfirmedEarlier = candidate === inUse && inUse.confirmedBy === 'eth_config'
    const isConfirmedByReport = isDecidedByReport(config, evidence, chain) || wasConfirmedEarlier
    const confirmedBy = isConfirmedByReport ? 'eth_config' : 'latest block'
    const missingAtClient =
      fileOrPreset && isConfirmedByReport ? forksLacking(outcome.config, fileOrPreset.config) : []
    return { ...outcome, source, confirmedBy, rejected, missingAtClient } as const
  }

  for (const candidate of new Set(candidates)) {
    // Accept the past forks of the config in use unchecked if there is no file or preset, because a master
    // that was down during a fork then has no way to learn its time.
    const verdict = await attempt(candidate, candidate === inUse && !fileOrPreset ? 'trusted' : 'checked')
    if (verdict !== undefined) return verdict
  }

  // No candidate agrees, so derive a config from the node's responses. A derived config never replaces the
  // operator's file, and replaces a preset only for a dev node.
  const mayDerive = chain.given === undefined && (preset === undefined || chain.isDev)
  const derived = mayDerive ? await derivedCandidates(evidence, chain) : []
  for (const candidate of derived) {
    const verdict = await attempt(candidate, 'trusted')
    if (verdict !== undefined) return verdict
    candidates.push(candidate)
  }

  // Nothing agrees, so go on with an unconfirmed config, preferably the one in use if it has rules.
  const isInUseWithRules = inUse !== undefined && inUse.config.noRules === undefined
  const fallback = isInUseWithRules ? inUse : candidates[0]
  return unconfirmed(fallback ?? withoutRules(chain, ownOrFault, inUse), rejected)
}

/** Lists the candidates that have rules, in the order in which they are tried. The list may have duplicates. */
function orderCandidates(
  { report }: RulesEvidence,
  { given }: ClientChain,
  known: Record<'preset' | 'own', Candidate | undefined> & { readonly inUse: InUse | undefined },
): Candidate[] {
  const { preset, own, inUse } = known

  // If the node does not serve `eth_config` now, but that method has confirmed the config in use earlier, try
  // that config first.
  const confirmed = report === undefined && inUse?.confirmedBy === 'eth_config' ? inUse : undefined

  // On a chain other than Ethereum, prefer the node's own config to a genesis file. The config of such a
  // chain schedules more than forks, for example the replacements of contracts on Polygon.
  const isOwnFirst = own && !isEthereumConfig(own.config.json) && !preset && given?.source !== '--chain'

  return [confirmed, isOwnFirst ? own : undefined, given, preset, own, inUse].filter(
    (candidate): candidate is Candidate => candidate !== undefined && !candidate.config.noRules,
  )
}

function unconfirmed({ source, config }: Candidate, rejected: RulesVerdict['rejected']): RulesVerdict {
  return { source, config, confirmedBy: 'nothing', rejected, missingAtClient: [] }
}

/**
 * Returns the config without rules under which a chain is followed if there is no candidate.
 *
 * @param own the node's own config, or why it cannot be read
 * @throws Fault master/no-chain-config for a dev node, which cannot be followed without rules
 */
function withoutRules(
  chain: ClientChain,
  own: Candidate | Fault | undefined,
  inUse: InUse | undefined,
): Candidate {
  const problem =
    own instanceof Fault
      ? `the node's chain config cannot be read (${own.message})`
      : 'the node does not report its chain config'
  if (!chain.isDev) return inUse ?? { source: 'none', config: configWithoutRules(chain.chainId, problem) }

  throw new Fault('master/no-chain-config', `${problem}: pass its config or genesis file (--chain FILE)`, {
    chainId: String(chain.chainId),
    genesis: chain.genesis.hash,
  })
}

/** Lists the forks that the node's config adds to any candidate: those after genesis, and all unknown ones. */
function forksOfClient(json: JsonObject, { genesis }: ClientChain): ScheduledFork[] {
  const later = unlessMalformed(() => forksAfter(json, { ...genesis, number: 0 })) ?? []
  const listed = new Set([...later, ...knownForksIn(json)].map(({ key }) => key))
  const eip170 = unlessMalformed(() => separateEip170(json)) ?? []
  return [...forksIn(json).filter(({ key }) => !listed.has(key)), ...eip170, ...later]
}

/**
 * Adds to a config the forks that the chain is known to have reached, but that the config lacks. Forks that
 * this release knows are left out, because the checks against the node detect those.
 */
function withReached(config: ChainConfig, { reached = [] }: ClientChain): ChainConfig {
  const named = new Set(forksIn(config.json).map(({ key }) => key))
  const lacking = reached.filter((fork) => isUnnamed(fork) || !named.has(fork.key))
  const known = new Set(knownForksIn(withForks(config, lacking).json).map(({ key }) => key))
  return withForks(
    config,
    lacking.filter(({ key }) => !known.has(key)),
  )
}

/** Lists why candidates were rejected, for logs and errors. */
export function describeRejections({ rejected }: Pick<RulesVerdict, 'rejected'>): string {
  return rejected.map(({ source, reason }) => `${source}: ${reason}`).join('; ')
}

/** Returns whether `eth_config` can confirm the config. It describes only Ethereum's rules. */
export function isDecidedByReport(
  config: ChainConfig,
  { report }: RulesEvidence,
  { isDev }: ClientChain,
): boolean {
  return report !== undefined && !isDev && isEthereumConfig(config.json)
}

interface CheckContext {
  readonly evidence: RulesEvidence
  readonly chain: ClientChain
  readonly history: History
}

/** Checks one candidate, with the forks that the node's own config names added to it. */
async function check(
  config: ChainConfig,
  ownForks: readonly ScheduledFork[],
  { evidence, chain, history }: CheckContext,
): Promise<Agreement> {
  const { report, head } = evidence
  if (config.chainId !== chain.chainId)
    return { difference: `its chain ID is ${config.chainId}, but the node's is ${chain.chainId}` }

  try {
    const merged = withForks(config, ownForks)
    if (report !== undefined && isDecidedByReport(config, evidence, chain)) {
      // Compare the merged config with `eth_config`. If they disagree, or the node's forks do not fit the
      // candidate, add only the node's unknown forks to the candidate, and compare again.
      const agree = (one: ChainConfig) => agreeWithReport(one, report, { genesis: chain.genesis, history })
      const withAllForks = hasIncompleteForks(merged) ? undefined : agree(merged)
      if (withAllForks !== undefined && 'config' in withAllForks)
        return checkHeader(withAllForks, report, head)

      const unknownForks = ownForks.filter(({ key }) => !ethereumFamily.forkKeys.includes(key))
      return checkHeader(agree(withForks(config, unknownForks)), report, head)
    }

    // `eth_config` cannot confirm this config, but it still shows the times of forks. Add an unknown fork for
    // each time at which the config has none, and compare the result with the node's head.
    const entries = report === undefined || chain.isDev ? [] : [report.current, ...report.upcoming]
    const unnamed = entries.filter(({ at }) => at > chain.genesis.timestamp)
    const result = withUnnamedForks(merged, unnamed)
    const difference = await differenceAtHead(result, evidence, chain)
    if (difference !== undefined) return { difference }

    // The rules are uncertain from the first future fork that the node does not schedule.
    const isScheduled = ({ at }: ScheduledFork) => [...ownForks, ...entries].some((fork) => fork.at === at)
    const unscheduled = forksAfter(result.json, head).find((fork) => isTimeFork(fork) && !isScheduled(fork))
    return { config: result, uncertainFrom: chain.isDev ? undefined : unscheduled?.at }
  } catch (error) {
    if (!faultCode(error)?.startsWith('chain/')) throw error
    return { difference: messageOf(error) }
  }
}

/**
 * Returns `agreement`, the result of comparing a config with `eth_config`, unless the node's latest header
 * contradicts that config. `eth_config` can be wrong: before 1.17.12, `geth --dev` skips Amsterdam for a later
 * fork, and still reports Amsterdam's system contracts.
 */
function checkHeader(
  agreement: Agreement,
  report: NonNullable<RulesEvidence['report']>,
  head: RulesEvidence['head'],
): Agreement {
  if ('difference' in agreement) return agreement
  // A header from before the fork that `eth_config` reports as current cannot be compared with that report.
  if (head.timestamp < report.current.at) return agreement

  const difference = differenceInHeader(agreement.config, head)
  return difference === undefined ? agreement : { difference }
}

/**
 * Returns `checked`, the result of checking the node's own config, but rejects that config if it lacks the
 * fork that `eth_config` reports as current. Such a config may also lack a fork that activated together with
 * another, which no fork id (EIP-2124) would reveal.
 */
function unlessHistoryUnknown(
  own: ChainConfig,
  checked: Agreement,
  { report }: RulesEvidence,
  { genesis }: ClientChain,
): Agreement {
  if (report === undefined || 'difference' in checked || report.current.at <= genesis.timestamp)
    return checked

  // The check has completed the config from `eth_config`. It may have changed only the rules of future forks.
  const firstChangeAt = firstDifference(own, checked.config) ?? NEVER
  return firstChangeAt > report.current.at
    ? checked
    : { difference: 'it lacks the current fork of eth_config' }
}

/**
 * Compares a config with the node's latest header and its EVM. Returns the difference, if there is one.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function differenceAtHead(
  config: ChainConfig,
  { head, hasClz }: RulesEvidence,
  { isDev }: ClientChain,
): Promise<string | undefined> {
  const difference = isDev ? undefined : differenceInHeader(config, head)
  if (difference !== undefined) return difference

  const rules = rulesOf(config, head)
  if (rules === undefined) return undefined

  const clz = await hasClz()
  if (clz === undefined || clz === isActive(rules, 'osaka')) return undefined
  return `it is at ${rules.fork} in block ${head.number}, but the node's EVM ${clz ? 'has' : 'lacks'} Osaka's CLZ opcode`
}

/** Compares a config with the fields and the extra data of a header. Returns the difference, if there is one. */
export function differenceInHeader(config: ChainConfig, head: RulesEvidence['head']): string | undefined {
  const rules = rulesOf(config, head)
  if (rules === undefined) return omittedFork(config, head)

  for (const [field, fork] of HEADER_FIELDS) {
    const isPresent = hasField(head, field)
    if (!rules.set.absentFields.includes(field) && isPresent !== isActive(rules, fork))
      return `it is at ${rules.fork} in block ${head.number}, but that block ${isPresent ? 'has' : 'lacks'} ${field}`
  }

  // Check the extra data, unless the block uses no gas. The first block of a chain, or of Bedrock, is such a
  // block, and may have any extra data.
  const extraData = unlessMalformed(() => jsonBytes(head.json['extraData'], 'extraData'))
  if (extraData === undefined || Number(head.json['gasUsed']) === 0) return undefined
  const difference = rules.set.extraDataDifference?.(extraData)
  return difference && `its forks do not allow the extraData of block ${head.number}, ${toHex(extraData)}`
}

/**
 * Returns a difference if a header has the field of a known fork that the config omits. This is the only
 * check after an unknown fork, which may have changed the header in any other way.
 */
function omittedFork(config: ChainConfig, head: RulesEvidence['head']): string | undefined {
  const nearest = rulesOf(nearestConfig(config), head)
  if (nearest === undefined) return undefined

  for (const [field, fork] of HEADER_FIELDS) {
    if (hasField(head, field) && !isActive(nearest, fork) && isForkKey(`${fork}Time`, config.json))
      return `it omits forks, because block ${head.number} has ${field}`
  }
  return undefined
}

function hasField(head: RulesEvidence['head'], field: string): boolean {
  return (head.json[field] ?? undefined) !== undefined
}

/** Returns the rules of a block, or undefined if the block comes after an unknown fork. */
function rulesOf(config: ChainConfig, { number, timestamp }: RulesEvidence['head']): Rules | undefined {
  try {
    return config.rulesAt(number, timestamp)
  } catch (error) {
    if (faultCode(error) !== 'chain/unknown-fork') throw error
    return undefined
  }
}

/** Builds configs from `eth_config` alone and, for a dev node without that method, from its latest block. */
async function derivedCandidates(
  evidence: RulesEvidence,
  { chainId, isDev }: ClientChain,
): Promise<Candidate[]> {
  const { report, head, ownConfig } = evidence

  const derived: Candidate[] = []
  if (report !== undefined && isEthereumConfig(ownConfig ?? {}) && (await evidence.hasEthereumBlocks()))
    derived.push({ source: 'eth_config', config: parseChainConfig(reportedConfig(report.current)) })
  if (!isDev) return derived

  // Take the newest fork of which the node shows a sign: an opcode or a header field that the fork has added.
  const { requestsHash, parentBeaconBlockRoot, withdrawalsRoot } = head.json
  const signs = {
    osaka: await evidence.hasClz(),
    prague: requestsHash,
    cancun: parentBeaconBlockRoot,
    shanghai: withdrawalsRoot,
  }

  const fork = (['osaka', 'prague', 'cancun', 'shanghai'] as const).find((name) => signs[name])
  if (fork !== undefined)
    derived.push({ source: 'latest block', config: parseChainConfig(configAtFork(fork, String(chainId))) })
  return derived
}

/**
 * Returns the node's own config without the unknown keys that only restate a known fork, such as Erigon's
 * `mergeBlock`. A key counts as restating one if it has the time of a past fork of the preset, or names a
 * block up to the Merge. A fork id does not include such keys.
 */
function withoutRestatedForks(
  { ownConfig: given, report, head }: RulesEvidence,
  preset: ChainConfig | undefined,
) {
  const ownConfig = given && normalizeConfig(given)
  if (ownConfig === undefined || !isEthereumConfig(ownConfig)) return ownConfig
  if (report === undefined && preset === undefined) return ownConfig

  const isRestated = ({ key, at }: ScheduledFork): boolean => {
    if (isTimeFork({ key, at }))
      return preset?.schedule.times.some((fork) => fork.at === at && at <= head.timestamp) === true

    // The key names a block. Without a preset, the Merge's block is unknown, so accept only Erigon's key at genesis.
    if (preset === undefined) return at === 0 && key === 'mergeBlock'
    return at === 0 || !isActive(preset.rulesAt(at - 1, 0), 'merge')
  }
  const removed = forksIn(ownConfig)
    .filter((fork) => !ethereumFamily.forkKeys.includes(fork.key) && isRestated(fork))
    .map(({ key }) => key)

  // Remove `clique` from a merged chain's config if it has no terminal total difficulty, as Besu's does not. The chain
  // would otherwise seem to use Clique still.
  if ('shanghaiTime' in ownConfig && ownConfig['terminalTotalDifficulty'] === undefined)
    removed.push('clique')

  return { ...ownConfig, ...Object.fromEntries(removed.map((key) => [key, undefined])) }
}

/** Parses the node's own config. Returns the fault if it is invalid, and undefined if there is none. */
function parseOwn(json: JsonObject | undefined): Candidate | Fault | undefined {
  try {
    return json && { source: 'node config', config: parseChainConfig(json) }
  } catch (error) {
    if (error instanceof Fault && error.code.startsWith('chain/')) return error
    throw error
  }
}

/** Lists the timestamp forks of `expected` that `config` has neither by name nor by time. */
function forksLacking(config: ChainConfig, expected: ChainConfig): ScheduledFork[] {
  const forks = forksIn(config.json).filter(isTimeFork)
  return forksIn(expected.json).filter(
    (fork) => isTimeFork(fork) && !forks.some(({ key, at }) => key === fork.key || at === fork.at),
  )
}
