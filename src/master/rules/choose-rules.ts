/**
 * Chooses the chain's rules by agreement. The candidates are, in order: the operator's file, the preset of a
 * known genesis, the node's own config, and the config in use. The first that agrees with `eth_config` wins
 * (`ethereum/chain/fork/agreement.ts`), if it also matches the node's latest header. Where `eth_config` cannot decide,
 * a candidate must match that header and the node's EVM. A chain without a file or a preset may also run on
 * `eth_config` alone. If there is no candidate at all, the chain is followed without rules.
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
  | '--chain'
  | '--genesis'
  | 'preset'
  | 'node config'
  | 'feed'
  | 'eth_config'
  | 'latest block'
  | 'none'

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

export interface RulesVerdict extends Candidate {
  /** What confirmed the config. With `nothing`, no candidate agrees with the node, and `rejected` says why. */
  readonly confirmedBy: 'eth_config' | 'latest block' | 'nothing'
  /** The candidates that came first and disagree with the node. */
  readonly rejected: readonly { readonly source: RulesSource; readonly reason: string }[]
  /** Forks of the preset or the operator's file that the node does not schedule. It is probably outdated. */
  readonly missingAtClient: readonly ScheduledFork[]
  /** From this timestamp on, the node may have other rules than `config`. */
  readonly uncertainFrom?: number | undefined
}

/** One header field for each fork that has added any. */
const HEADER_FIELDS = FORK_FIELDS.filter(([, fork], i) => fork !== FORK_FIELDS[i - 1]?.[1])

/**
 * Chooses the rules for a node.
 *
 * @param inUse the previous verdict, or the feed's config
 * @throws Fault master/no-chain-config for a dev node without a candidate, and the errors of
 *   ExecutionClient.request
 */
export async function chooseRules(
  evidence: RulesEvidence,
  chain: ClientChain,
  inUse?: Candidate & Partial<Pick<RulesVerdict, 'confirmedBy'>>,
): Promise<RulesVerdict> {
  const presetJson = presetOf(chain.genesis.hash)
  const preset = presetJson && ({ source: 'preset', config: parseChainConfig(presetJson) } as const)
  const expected = chain.given ?? preset
  const ownJson = withoutRestatedForks(evidence, preset?.config)
  const own = parseOwn(ownJson)
  const rejected: RulesVerdict['rejected'][number][] = []
  const unconfirmed = ({ source, config }: Candidate): RulesVerdict => ({
    source,
    config,
    confirmedBy: 'nothing',
    rejected,
    missingAtClient: [],
  })
  const parsed = own instanceof Fault ? undefined : own
  // `eth_config` cannot show that a chain has another chain's rules.
  const foreign = [preset ? undefined : parsed, chain.given].find((one) => one?.config.noRules !== undefined)
  if (foreign !== undefined) return unconfirmed(foreign)

  const isOwnFirst =
    parsed && !isEthereumConfig(parsed.config.json) && !preset && chain.given?.source !== '--chain'
  const candidates = [
    // What `eth_config` has confirmed still holds while the node cannot serve that method.
    evidence.report === undefined && inUse?.confirmedBy === 'eth_config' ? inUse : undefined,
    // Other chains schedule more than forks, such as the contracts that bor replaces.
    isOwnFirst ? parsed : undefined,
    chain.given,
    preset,
    parsed,
    inUse,
  ].filter((candidate): candidate is Candidate => candidate !== undefined && !candidate.config.noRules)
  const ownForks = forksOfClient(ownJson ?? {}, chain)
  const attempt = async (candidate: Candidate, history: 'checked' | 'trusted') => {
    const { source, config } = candidate
    const checked = await check(withReached(config, chain), ownForks, { evidence, chain, history })
    const outcome = candidate === parsed ? unlessHistoryUnknown(config, checked, evidence, chain) : checked
    if ('difference' in outcome) {
      if (!rejected.some((one) => one.source === source))
        rejected.push({ source, reason: outcome.difference })
      return undefined
    }
    const isReported = isDecidedByReport(config, evidence, chain)
    const wasReported = candidate === inUse && inUse.confirmedBy === 'eth_config'
    const missingAtClient =
      expected && (isReported || wasReported) ? forksLacking(outcome.config, expected.config) : []
    const confirmedBy = isReported || wasReported ? 'eth_config' : 'latest block'
    return { ...outcome, source, confirmedBy, rejected, missingAtClient } as const
  }
  for (const candidate of new Set(candidates)) {
    // Without a file or a preset, a master that was down during a fork has no way to learn its time.
    const verdict = await attempt(candidate, candidate === inUse && !expected ? 'trusted' : 'checked')
    if (verdict !== undefined) return verdict
  }
  const mayDerive = expected === undefined || (chain.isDev && chain.given === undefined)
  for (const candidate of mayDerive ? await derivedCandidates(evidence, chain) : []) {
    const verdict = await attempt(candidate, 'trusted')
    if (verdict !== undefined) return verdict
    candidates.push(candidate)
  }

  const fallback = inUse?.config.noRules === undefined ? (inUse ?? candidates[0]) : candidates[0]
  if (fallback !== undefined) return unconfirmed(fallback)
  const problem =
    own instanceof Fault
      ? `the node's chain config cannot be read (${own.message})`
      : 'the node does not report its chain config'
  if (!chain.isDev)
    return unconfirmed(inUse ?? { source: 'none', config: configWithoutRules(chain.chainId, problem) })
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

/** Adds the reached forks that a config lacks, unless this release knows them and can rely on the node. */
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

/** Checks one candidate, with the forks that the node's own config names added to it. */
async function check(
  config: ChainConfig,
  ownForks: readonly ScheduledFork[],
  {
    evidence,
    chain,
    history,
  }: { evidence: RulesEvidence; chain: ClientChain; history: 'checked' | 'trusted' },
): Promise<Agreement> {
  const { report, head } = evidence
  if (config.chainId !== chain.chainId)
    return { difference: `its chain ID is ${config.chainId}, but the node's is ${chain.chainId}` }
  try {
    const merged = withForks(config, ownForks)
    if (report !== undefined && isDecidedByReport(config, evidence, chain)) {
      const agree = (one: ChainConfig) => agreeWithReport(one, report, { genesis: chain.genesis, history })
      const outcome = hasIncompleteForks(merged) ? undefined : agree(merged)
      const unknown = ownForks.filter(({ key }) => !ethereumFamily.forkKeys.includes(key))
      const agreed =
        outcome !== undefined && 'config' in outcome ? outcome : agree(withForks(config, unknown))
      if ('difference' in agreed || head.timestamp < report.current.at) return agreed
      // Before 1.17.12, `geth --dev` skips Amsterdam for a later fork, and still reports Amsterdam's system contracts.
      const difference = differenceInHeader(agreed.config, head)
      return difference === undefined ? agreed : { difference }
    }
    // On other chains `eth_config` still shows when there is a fork.
    const entries = report === undefined || chain.isDev ? [] : [report.current, ...report.upcoming]
    const unnamed = entries.filter(({ at }) => at > chain.genesis.timestamp)
    const result = withUnnamedForks(merged, unnamed)
    const difference = await differenceAtHead(result, evidence, chain)
    if (difference !== undefined) return { difference }
    const isConfirmed = ({ at }: ScheduledFork) => [...ownForks, ...entries].some((fork) => fork.at === at)
    const unconfirmed = forksAfter(result.json, head).find((fork) => isTimeFork(fork) && !isConfirmed(fork))
    return { config: result, uncertainFrom: chain.isDev ? undefined : unconfirmed?.at }
  } catch (error) {
    if (!faultCode(error)?.startsWith('chain/')) throw error
    return { difference: messageOf(error) }
  }
}

/**
 * Rejects the node's own config if it lacked the current fork. It may then also lack one that activated
 * together with another, which no fork id shows.
 */
function unlessHistoryUnknown(
  own: ChainConfig,
  checked: Agreement,
  { report }: RulesEvidence,
  { genesis }: ClientChain,
): Agreement {
  if (report === undefined || 'difference' in checked || report.current.at <= genesis.timestamp)
    return checked
  const isComplete = (firstDifference(own, checked.config) ?? NEVER) > report.current.at
  return isComplete ? checked : { difference: 'it lacks the current fork of eth_config' }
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

  // The first block of a chain, or of Bedrock, uses no gas and has any extra data.
  const extraData = unlessMalformed(() => jsonBytes(head.json['extraData'], 'extraData'))
  if (extraData === undefined || Number(head.json['gasUsed']) === 0) return undefined
  const difference = rules.set.extraDataDifference?.(extraData)
  return difference && `its forks do not allow the extraData of block ${head.number}, ${toHex(extraData)}`
}

/**
 * Checks a config that has reached an unknown fork. That fork may have changed the header in any way, but it does not
 * explain the field of a known fork which the config omits.
 */
function omittedFork(config: ChainConfig, head: RulesEvidence['head']): string | undefined {
  const nearest = rulesOf(nearestConfig(config), head)
  if (nearest === undefined) return undefined

  for (const [field, fork] of HEADER_FIELDS)
    if (hasField(head, field) && !isActive(nearest, fork) && isForkKey(`${fork}Time`, config.json))
      return `it omits forks, because block ${head.number} has ${field}`
  return undefined
}

function hasField(head: RulesEvidence['head'], field: string): boolean {
  return (head.json[field] ?? undefined) !== undefined
}

/** Returns the rules of a block, or undefined after an unknown fork, under which no call runs. */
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
 * `mergeBlock`: those at the time of a preset's fork, or at a block up to the Merge. A fork id does not include them.
 */
function withoutRestatedForks(
  { ownConfig: given, report, head }: RulesEvidence,
  preset: ChainConfig | undefined,
) {
  const ownConfig = given && normalizeConfig(given)
  if (ownConfig === undefined || !isEthereumConfig(ownConfig) || !(report ?? preset)) return ownConfig
  const isRestated = ({ key, at }: ScheduledFork): boolean =>
    isTimeFork({ key, at })
      ? preset?.schedule.times.some((fork) => fork.at === at && at <= head.timestamp) === true
      : preset === undefined
        ? at === 0 && key === 'mergeBlock'
        : at === 0 || !isActive(preset.rulesAt(at - 1, 0), 'merge')
  const harmless = forksIn(ownConfig).filter(
    (fork) => !ethereumFamily.forkKeys.includes(fork.key) && isRestated(fork),
  )
  // Besu omits the terminal total difficulty, without which `clique` would seem to be the present.
  const past = [
    ...harmless.map(({ key }) => key),
    ...('shanghaiTime' in ownConfig && ownConfig['terminalTotalDifficulty'] === undefined ? ['clique'] : []),
  ]
  return { ...ownConfig, ...Object.fromEntries(past.map((key) => [key, undefined])) }
}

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
