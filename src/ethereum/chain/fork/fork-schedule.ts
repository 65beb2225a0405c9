/**
 * Parses a genesis `config` in geth's format into the chain's rules. No rule is guessed: from an unknown fork
 * on, and on a chain without a rule set, `rulesAt` throws. Masters still prove and publish such blocks, but
 * the node serves most of what needs their rules (docs/concepts/guarantees.md#forks-and-rules).
 *
 * A *family* is a group of chains with one config format: Ethereum, the OP Stack or Polygon. A fork is
 * *unknown* if this release has no rules for it, and *untested* if its rules have never run against a real
 * node.
 */
import { borFamily } from '#ethereum/chain/bor/schedule.ts'
import { jsonBigint, type JsonObject, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import {
  ethereumFamily,
  normalizeConfig,
  schedulesMerge,
  separateEip170,
} from '#ethereum/chain/ethereum/schedule.ts'
import { opStackFamily } from '#ethereum/chain/op-stack/schedule.ts'
import { Fault } from '#base/lib/fault.ts'
import { toJsonInteger } from '#base/lib/json-integer.ts'
import { forksIn, hasOnlyTimestamps, withForkSuffixes } from './fork-keys.ts'
import {
  type ChainConfig,
  type ChainFamily,
  describeFork,
  FORK_KEY,
  hasReached,
  MISMATCH_KEY,
  type ScheduledFork,
} from './rules.ts'

/**
 * Chain families by the config key that holds their parameters. A config with none of these keys is
 * Ethereum's.
 */
const FAMILIES: Record<string, ChainFamily> = { optimism: opStackFamily, bor: borFamily }

/** Config keys that identify chains without a rule set. */
const OTHER_RULES: Record<string, string> = {
  arbitrum: 'Arbitrum', parlia: 'BNB Smart Chain', congress: 'proof of authority (congress)',
  clique: 'proof of authority (clique)', aura: 'proof of authority (aura)', istanbul: 'Istanbul BFT', ibft2: 'IBFT 2', qbft: 'QBFT',
  isQuorum: 'Quorum', taiko: 'Taiko', scroll: 'Scroll', enableVerkleAtGenesis: 'Verkle tries', enableUBTAtGenesis: 'binary tries',
} // biome-ignore format: one table

/**
 * The sections of the configs that stock nodes report, apart from the families' own. `base` holds only forks.
 * The last four are the settings of Besu and of older versions of geth for finding peers and syncing.
 */
const STOCK_SECTIONS = /^(blobSchedule|ethash|clique|base|discovery|checkpoint|trustedCheckpoint(Oracle)?)$/i

/**
 * Parses a genesis `config` object. Besides geth's keys it reads two of Drover's own: `trustedForks` (see
 * `withTrustedForks`), and `noRules` (see `configWithoutRules`).
 *
 * @throws Fault chain/unsupported-rules for a chain ID beyond 64 bits, chain/malformed
 */
export function parseChainConfig(value: unknown): ChainConfig {
  const json = withForkSuffixes(normalizeConfig(value))
  const chainId = jsonBigint(json['chainId'], 'config.chainId')
  checkChainId(chainId)

  const noRules = typeof json['noRules'] === 'string' ? json['noRules'] : otherChain(json)
  if (noRules !== undefined) return withoutRuleSet(json, chainId, noRules)

  const family = familyOf(json)
  const trusted = trustedForksOf({ json })

  // List the forks. If the config schedules EIP-170 apart from EIP-158, which Drover's EVM cannot follow,
  // that counts as an unknown fork.
  const forks = new Map([...forksIn(json), ...separateEip170(json)].map((fork) => [fork.key, fork]))
  const untrusted = [...forks.values()].filter((fork) => !trusted.includes(describeFork(fork)))
  const untestedForks = untrusted.filter(({ key }) => family.untestedKeys?.includes(key))

  return knownUntil(
    untrusted.filter((fork) => !isKnown(fork, json)),
    { ...family.read(json), ...(untestedForks.length > 0 && { untestedForks }) },
  )
}

/** Builds the config of a chain whose own config cannot be read. `reason` is a clause for the operator. */
export function configWithoutRules(chainId: bigint, reason: string): ChainConfig {
  return parseChainConfig({ chainId: toJsonInteger(chainId), noRules: reason })
}

/**
 * Returns the config with these forks marked as trusted. An unknown fork is then assumed to change nothing,
 * and an untested one is enabled.
 */
export function withTrustedForks(config: ChainConfig, forks: readonly ScheduledFork[]): ChainConfig {
  if (forks.length === 0) return config
  const trustedForks = [...new Set([...trustedForksOf(config), ...forks.map(describeFork)])]
  return parseChainConfig({ ...config.json, trustedForks })
}

/** Lists the forks that `withTrustedForks` has marked, as `describeFork` formats them. */
export function trustedForksOf({ json }: Pick<ChainConfig, 'json'>): readonly unknown[] {
  return Array.isArray(json['trustedForks']) ? json['trustedForks'] : []
}

/** Returns the config that ignores all unknown forks, and so gives each block the nearest rules of this release. */
export function nearestConfig(config: ChainConfig): ChainConfig {
  return withTrustedForks(config, config.unknownForks)
}

/** Returns the config in which untested forks count as unknown, as they do for calls. */
export function withoutUntestedRules(config: ChainConfig): ChainConfig {
  const { unknownForks, untestedForks = [] } = config
  return untestedForks.length === 0 ? config : knownUntil([...unknownForks, ...untestedForks], config)
}

/**
 * Rejects a chain ID that does not fit the EVM's 64 bits. geth allows larger ones, but reth does not.
 *
 * @throws Fault chain/unsupported-rules
 */
export function checkChainId(chainId: bigint): void {
  if (chainId < 2n ** 64n) return
  throw new Fault(
    'chain/unsupported-rules',
    `config.chainId is ${chainId}, but this release supports only chain IDs below 2^64`,
    { key: 'chainId' },
  )
}

/** Lists the forks of a config that this release knows. */
export function knownForksIn(json: JsonObject): ScheduledFork[] {
  return forksIn(json).filter((fork) => isKnown(fork, json))
}

function isKnown(fork: ScheduledFork, json: JsonObject): boolean {
  return familyOf(json).forkKeys.includes(fork.key) && !lacksRules(fork, json)
}

/** Returns whether this release knows a fork of that name on the config's chain, as in `cancunTime`. */
export function isForkKey(key: string, json: JsonObject): boolean {
  return familyOf(json).forkKeys.includes(key)
}

/** Returns whether a fork begins rules that no release of Drover is meant to have, so that an upgrade cannot help. */
export function endsRules({ key }: ScheduledFork, json: JsonObject): boolean {
  return familyOf(json).endsRules?.(key) === true
}

/** Returns whether a fork is known to bring rules that this release lacks. */
export function lacksRules({ key }: ScheduledFork, json: JsonObject): boolean {
  return familyOf(json).lacksRules?.(key, json) === true
}

/**
 * Lists the chain-specific addresses that change at a block number, such as the entries of `bor.coinbase`.
 */
export function scheduledValuesIn(json: JsonObject): ScheduledFork[] {
  const scheduled: ScheduledFork[] = []
  for (const [path, values] of ownEntries(json)) {
    if (typeof values !== 'object' || values === null) continue

    for (const [at, value] of Object.entries(values)) {
      const isBlockNumber = /^\d{1,15}$/.test(at)
      if (isBlockNumber && typeof value === 'string')
        scheduled.push({ key: `${path}Block`, at: Number(at), value })
    }
  }
  return scheduled
}

/**
 * Returns the config without those entries of the family's own section, such as `config.bor`, that replicas
 * do not need.
 */
export function configForReplicas(json: JsonObject): JsonObject {
  const section = familyKey(json)
  if (section === undefined) return json

  const isNeeded = ([key]: [string, unknown]) =>
    FORK_KEY.test(key) || familyOf(json).parameterKeys?.includes(key)
  const entries = Object.entries(jsonObject(json[section], `config.${section}`))
  return { ...json, [section]: Object.fromEntries(entries.filter(isNeeded)) }
}

/** Returns the forks and parameters by which a chain's rules differ from Ethereum's. `Rules.fork` does not show them. */
export function ownRulesIn(json: JsonObject): JsonObject {
  const { forkKeys, parameterKeys = [] } = familyOf(json)
  const known = new Map(knownForksIn(json).map(({ key, at }) => [key, at]))
  const section = json[familyKey(json) ?? ''] as JsonObject | undefined
  return Object.fromEntries([
    ...forkKeys.filter((key) => !ethereumFamily.forkKeys.includes(key)).map((key) => [key, known.get(key)]),
    ...parameterKeys.map((key) => [key, section?.[key] ?? undefined]),
  ])
}

/** Returns the entries of the family's own config section, keyed by their paths. */
function ownEntries(json: JsonObject): (readonly [path: string, value: unknown])[] {
  const family = familyKey(json)
  if (family === undefined) return []
  return Object.entries(jsonObject(json[family], `config.${family}`)).map(([key, value]) => [
    `${family}.${key}`,
    value,
  ])
}

/** Returns whether a config has Ethereum's rules, and not those of another chain family. */
export function isEthereumConfig(json: JsonObject): boolean {
  return familyKey(json) === undefined
}

function familyKey(json: JsonObject): string | undefined {
  return Object.keys(FAMILIES).find((key) => json[key] !== undefined && json[key] !== null)
}

function familyOf(json: JsonObject): ChainFamily {
  return FAMILIES[familyKey(json) ?? ''] ?? ethereumFamily
}

/**
 * Returns a message for the operator if the config belongs to a chain for which Drover has no rule set, or
 * otherwise undefined.
 */
export function otherChain(json: JsonObject): string | undefined {
  for (const [key, name] of Object.entries(OTHER_RULES)) {
    if (json[key] === undefined || json[key] === null || json[key] === false) continue
    // Ignore `clique` on a chain with a Merge, because the key then describes only the chain's past.
    if (key === 'clique' && schedulesMerge(json)) continue
    return `this release has no rule set for ${name} (config.${key})`
  }
  return undefined
}

/**
 * Lists the objects in a config that this release does not know. A chain keeps the parameters of its own rules
 * in one. An object that holds only timestamps is left out, because those count as unknown forks.
 */
export function unknownSections(json: JsonObject): string[] {
  const isSection = (value: unknown): boolean =>
    typeof value === 'object' && value !== null && !Array.isArray(value)
  return Object.keys(json).filter(
    (key) =>
      isSection(json[key]) &&
      !Object.hasOwn(FAMILIES, key) &&
      !STOCK_SECTIONS.test(key) &&
      !hasOnlyTimestamps(json[key] as JsonObject),
  )
}

function withoutRuleSet(json: JsonObject, chainId: bigint, noRules: string): ChainConfig {
  const fail = (): never => {
    throw new Fault('chain/unknown-fork', noRules)
  }
  const schedule = { blocks: [], times: [] }
  return { json, chainId, noRules, unknownForks: [], schedule, rulesAt: fail, simulatedRules: fail }
}

/** Wraps a config so that it throws Fault chain/unknown-fork for every block that has reached one of `forks`. */
function knownUntil(forks: readonly ScheduledFork[], known: ChainConfig): ChainConfig {
  if (forks.length === 0) return known

  const unknownForks = forks.toSorted((a, b) => a.at - b.at)
  const check = (block: { readonly number: number; readonly timestamp: number }): void => {
    const fork = unknownForks.find((one) => hasReached(block, one))
    if (fork === undefined) return

    // `MISMATCH_KEY` is no real fork. A master announces it if its node may have other rules than the
    // replicas.
    throw new Fault(
      'chain/unknown-fork',
      fork.key === MISMATCH_KEY
        ? 'the node may have other rules for this block: use a gateway that is linked to a master'
        : `there are no trusted rules for the fork ${describeFork(fork)}: use a gateway that is linked to a master`,
      { ...fork },
    )
  }

  return {
    ...known,
    unknownForks,
    rulesAt(number, timestamp) {
      check({ number, timestamp })
      return known.rulesAt(number, timestamp)
    },
    simulatedRules(block) {
      check(block)
      return known.simulatedRules(block)
    },
  }
}
