/**
 * Parses Ethereum's fork schedule from a genesis `config` in geth's format. Other chains share most of these
 * forks.
 */
import { Fault } from '#base/lib/fault.ts'
import { activationOf } from '#ethereum/chain/fork/activation.ts'
import { BLOB_FORKS, BPO_FORKS, parseBlobSchedule } from './blob-schedule.ts'
import { jsonBigint, jsonFixed, type JsonObject, withKeysOf } from '#ethereum/chain/codec/json-fields.ts'
import {
  type BlobParameters,
  type ChainConfig,
  type ChainFamily,
  type Fork,
  type Rules,
  type Schedule,
  type ScheduledFork,
  TIME_FORKS,
  type TimeFork,
} from '#ethereum/chain/fork/rules.ts'
import type { RuleSet } from '#ethereum/chain/fork/rule-set.ts'
import { BEFORE_UNKNOWN_MERGE, CLIQUE, ETHEREUM } from './rule-set.ts'

type ForkKey = readonly [key: string, fork: Fork]

/** Forks that activate by block number, oldest first. EIP-155 changes only signatures, and not the EVM. */
const BLOCK_FORKS: readonly ForkKey[] = [
  ['homesteadBlock', 'homestead'], ['daoForkBlock', 'dao'], ['eip150Block', 'tangerine'], ['eip155Block', 'tangerine'],
  ['eip158Block', 'spuriousDragon'], ['byzantiumBlock', 'byzantium'], ['constantinopleBlock', 'constantinople'],
  ['petersburgBlock', 'petersburg'], ['istanbulBlock', 'istanbul'], ['muirGlacierBlock', 'muirGlacier'], ['berlinBlock', 'berlin'],
  ['londonBlock', 'london'], ['arrowGlacierBlock', 'arrowGlacier'], ['grayGlacierBlock', 'grayGlacier'],
] // biome-ignore format: one table

/**
 * Forks that activate by timestamp. Blob-parameter forks (EIP-7892) are not listed, because they only change
 * values.
 */
const TIME_FORK_KEYS = TIME_FORKS.map((fork): ForkKey => [`${fork}Time`, fork])

/** A chain may skip these forks and still have later ones. */
const OPTIONAL = new Set([
  'daoForkBlock', 'eip155Block', 'petersburgBlock', 'muirGlacierBlock', 'arrowGlacierBlock', 'grayGlacierBlock',
  ...BPO_FORKS,
]) // biome-ignore format: one table

const LATE_BPO_FORKS = ['bpo3Time', 'bpo4Time', 'bpo5Time']

/** Keys that look like forks but do not change the rules of execution. For EIP-170, see `separateEip170`. */
const OTHER_KEYS = ['mergeNetsplitBlock', 'eip170Block', 'eip170Time']
const FORK_KEYS = [...BLOCK_FORKS, ...TIME_FORK_KEYS].map(([key]) => key)
const KNOWN = [...new Set([...FORK_KEYS, ...BLOB_FORKS, ...OTHER_KEYS])]
const ALL_KEYS = [
  ...KNOWN, 'chainId', 'blobSchedule', 'daoForkSupport', 'depositContractAddress', 'terminalTotalDifficulty',
  'terminalTotalDifficultyPassed', 'clique', 'ethash', 'bogotaTime', 'binaryTrieTime',
] // biome-ignore format: one table

/** The first block after the Merge, by chain id, for chains whose config does not contain it. */
const MERGED_AT: Record<string, number> = { 1: 15_537_394, 11155111: 1_450_409 }

export const ethereumFamily: ChainFamily = { forkKeys: KNOWN, read }

/**
 * Normalizes the case of a config's keys, which geth ignores.
 *
 * @throws Fault chain/malformed
 */
export function normalizeConfig(value: unknown): JsonObject {
  return withKeysOf(ALL_KEYS, value, "the genesis' config")
}

function read(config: JsonObject): ChainConfig {
  const chainId = jsonBigint(config['chainId'], 'config.chainId')
  const blockForks = scheduled(config, BLOCK_FORKS)
  const timeForks = scheduled(config, TIME_FORK_KEYS)
  const blobs = parseBlobSchedule(config)
  const daoBlock = blockForks.find(({ fork }) => fork === 'dao')?.at

  const mergeBlock = mergeNumber(config, chainId)
  const london = activationOf(config, 'londonBlock') ?? 0
  const shanghai = activationOf(config, 'shanghaiTime') ?? Infinity
  // As in geth, Shanghai implies the Merge, whose block a config need not name.
  const isMerged = (number: number, timestamp: number): boolean =>
    number >= (mergeBlock ?? Infinity) || (timestamp >= shanghai && number >= london)
  const beforeMerge = ruleSetBeforeMerge(config, mergeBlock)

  const deposits = config['depositContractAddress'] ?? undefined
  const depositContract =
    deposits === undefined
      ? {}
      : { depositContract: jsonFixed(String(deposits).toLowerCase(), 20, 'config.depositContractAddress') }

  // All blocks under the same rules share one object, so callers can cache results by object identity.
  let last: Rules | undefined
  const rules = (number: number, timestamp: number, merged: boolean): Rules => {
    // Use `findLast`, because V8 13 repeatedly deoptimises `for … of` loops here, and this runs for every
    // call.
    const fork: Fork = merged
      ? (timeForks.findLast((entry) => timestamp >= entry.at)?.fork ?? 'merge')
      : (blockForks.findLast((entry) => number >= entry.at)?.fork ?? 'frontier')
    const blob = merged ? blobs.findLast((entry) => timestamp >= entry.at)?.parameters : undefined
    const set = merged ? ETHEREUM : beforeMerge

    if (last?.fork !== fork || last.blob !== blob)
      last = { chainId, fork, set, ...(blob && { blob }), ...depositContract }
    return number === daoBlock ? { ...last, isDaoFork: true } : last
  }

  return {
    json: config,
    unknownForks: [],
    chainId,
    schedule: scheduleOf(config, blobs),
    rulesAt: (number, timestamp) => rules(number, timestamp, isMerged(number, timestamp)),
    simulatedRules({ number, timestamp, merged }) {
      const isLondon = blockForks.some(({ fork, at }) => fork === 'london' && number >= at)
      return rules(number, timestamp, merged && isLondon)
    },
  }
}

/** Selects the rule set for the blocks before the Merge. */
function ruleSetBeforeMerge(config: JsonObject, mergeBlock: number | undefined): RuleSet {
  if (config['clique']) return CLIQUE

  const isMergeUnknown = mergeBlock === undefined && (config['terminalTotalDifficulty'] ?? null) !== null
  return isMergeUnknown ? BEFORE_UNKNOWN_MERGE : ETHEREUM
}

/**
 * Checks that the code size limit (EIP-170) activates together with EIP-158, as it does in Drover's EVM. geth
 * 1.17.11 can schedule it separately. In that case the result is one made-up fork that no release knows, so
 * that Drover has no trusted rules from the point at which the two differ. Otherwise the result is empty.
 *
 * @throws Fault chain/malformed
 */
export function separateEip170(config: JsonObject): ScheduledFork[] {
  const eip158 = activationOf(config, 'eip158Block')
  const block = activationOf(config, 'eip170Block')
  const time = activationOf(config, 'eip170Time')
  const key = 'separateEip170Block'
  // A timestamp and a block number are comparable only at genesis.
  if (time !== undefined && (time !== 0 || eip158 !== 0)) return [{ key, at: 0 }]
  return block === undefined || block === eip158 ? [] : [{ key, at: Math.min(block, eip158 ?? block) }]
}

/**
 * Rejects a schedule that geth also rejects: one in which a fork activates before its predecessor, or without
 * it. Only genesis files get this check. It is separate from parsing, because a config from another source
 * may have only a part of a real chain's schedule.
 *
 * @throws Fault chain/malformed
 */
export function checkForkOrder(value: unknown): void {
  const config = normalizeConfig(value)
  // The blob-parameter forks BPO3 to BPO5 follow Amsterdam since geth 1.17.10, and precede it in older
  // releases. Both orders are valid, so check the timestamp forks once without those three, and once without
  // Amsterdam.
  const times = ['shanghaiTime', ...BLOB_FORKS]

  for (const keys of [
    BLOCK_FORKS.map(([key]) => key),
    times.filter((key) => !LATE_BPO_FORKS.includes(key)),
    times.filter((key) => key !== 'amsterdamTime'),
  ]) {
    let last: { key: string; at: number | undefined } | undefined
    for (const key of keys) {
      const at = activationOf(config, key)
      if (at === undefined && OPTIONAL.has(key)) continue

      if (last !== undefined && at !== undefined && (last.at === undefined || last.at > at)) {
        const when = last.at === undefined ? 'is not scheduled' : `is at ${last.at}`
        throw new Fault(
          'chain/malformed',
          `unsupported fork order: config.${key} is at ${at}, but config.${last.key} before it ${when}`,
        )
      }
      last = { key, at }
    }
  }
}

/** Lists the block numbers and the timestamps at which forks activate, each in ascending order. */
function scheduleOf(
  config: JsonObject,
  blobs: readonly { readonly at: number; readonly key: string; readonly parameters: BlobParameters }[],
): Schedule {
  const blocks = ['mergeNetsplitBlock', ...BLOCK_FORKS.map(([key]) => key)].flatMap(
    (key) => activationOf(config, key) ?? [],
  )

  const times = [...new Set(['shanghaiTime', ...BLOB_FORKS])].flatMap((key): TimeFork[] => {
    const at = activationOf(config, key)
    const blob = blobs.find((entry) => entry.key === key)?.parameters
    return at === undefined ? [] : [{ at, ...(blob && { blob }) }]
  })

  return { blocks: [...new Set(blocks)].sort((a, b) => a - b), times: times.sort((a, b) => a.at - b.at) }
}

/** Returns the forks of `table` that the config schedules, each with its activation block or timestamp. */
function scheduled(
  config: JsonObject,
  table: readonly ForkKey[],
): { readonly at: number; readonly fork: Fork }[] {
  return table.flatMap(([key, fork]) => {
    // Petersburg removes a part of Constantinople. A config without it activates both at the same block.
    const at =
      activationOf(config, key) ??
      (key === 'petersburgBlock' ? activationOf(config, 'constantinopleBlock') : undefined)
    if (fork === 'dao' && config['daoForkSupport'] !== true) return []
    return at === undefined ? [] : [{ at, fork }]
  })
}

/** Returns whether a config specifies from which block or time on the chain uses proof of stake. */
export function schedulesMerge(config: JsonObject): boolean {
  const total = config['terminalTotalDifficulty'] ?? undefined
  const isSet = (key: string): boolean => activationOf(config, key) !== undefined
  return total !== undefined && (Number(total) === 0 || isSet('mergeNetsplitBlock') || isSet('shanghaiTime'))
}

/**
 * Returns the number of the first block after the Merge, or undefined if the config does not specify it. The
 * first of these that applies decides: a terminal total difficulty of 0, the known block of a public chain,
 * `mergeNetsplitBlock`, and `terminalTotalDifficultyPassed`.
 *
 * @throws Fault chain/malformed if the config schedules a fork that needs the Merge, but not the Merge itself
 */
function mergeNumber(config: JsonObject, chainId: bigint): number | undefined {
  const total = config['terminalTotalDifficulty'] ?? undefined
  // Number() may round a large total difficulty (mainnet's), but only the comparison with zero matters here.
  if (total !== undefined && Number(total) === 0) return 0

  const known = total === undefined ? undefined : MERGED_AT[String(chainId)]
  const at = known ?? activationOf(config, 'mergeNetsplitBlock')
  if (at !== undefined) return at
  if (config['terminalTotalDifficultyPassed'] === true) return 0

  const [after] = TIME_FORK_KEYS.map(([key]) => key).filter((key) => activationOf(config, key) !== undefined)
  if (after === undefined || schedulesMerge(config)) return undefined
  throw new Fault(
    'chain/malformed',
    `config.${after} needs the Merge: set config.terminalTotalDifficulty to 0, or config.mergeNetsplitBlock to the first block after it`,
  )
}
