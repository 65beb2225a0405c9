/**
 * Parses a genesis `config` in geth's format into the chain's rules. Guessing a rule would produce wrong
 * state, so a chain without a rule set is rejected, and a fork that this release does not support is rejected
 * from its first block on.
 */
import { borFamily } from '#chain/bor/schedule.ts'
import { jsonBigint, type JsonObject, jsonObject } from '#chain/codec/json-fields.ts'
import { checkEip170, ethereumFamily, normalizeConfig, schedulesMerge } from '#chain/ethereum/schedule.ts'
import { opStackFamily } from '#chain/op-stack/schedule.ts'
import { Fault } from '#lib/fault.ts'
import {
  type ChainConfig,
  type ChainFamily,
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

/** Config keys that identify unsupported chains. */
const OTHER_RULES: Record<string, string> = {
  arbitrum: 'Arbitrum', parlia: 'BNB Smart Chain', congress: 'proof of authority (congress)',
  clique: 'proof of authority (clique)', aura: 'proof of authority (aura)', istanbul: 'Istanbul BFT', ibft2: 'IBFT 2', qbft: 'QBFT',
  isQuorum: 'Quorum', taiko: 'Taiko', scroll: 'Scroll', enableVerkleAtGenesis: 'Verkle tries', enableUBTAtGenesis: 'binary tries',
} // biome-ignore format: one table

/**
 * Parses a genesis `config` object. If it schedules an unknown fork after genesis, the result's `rulesAt`
 * throws from that fork on.
 *
 * @throws Fault chain/unsupported-rules, chain/malformed
 */
export function parseChainConfig(value: unknown): ChainConfig {
  const json = normalizeConfig(value)
  rejectUnsupportedChain(json)
  checkChainId(jsonBigint(json['chainId'], 'config.chainId'))
  checkEip170(json)
  const family = FAMILIES[familyKey(json) ?? ''] ?? ethereumFamily
  const unknownForks = forksIn(json).filter(({ key }) => !family.forkKeys.includes(key))
  const [first] = unknownForks
  if (first === undefined) return family.read(json)
  if (first.at > 0) return knownUntil(unknownForks, family.read(json))
  throw new Fault(
    'chain/unsupported-rules',
    `genesis activates a fork that this release does not support: config.${first.key}. Upgrade drover, or create a test chain without that key (docs/operations.md, "A geth test chain")`,
    { key: first.key },
  )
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

/**
 * Lists all forks in a config, known or not, by ascending block number or timestamp.
 *
 * @throws Fault chain/malformed
 */
export function forksIn(json: JsonObject): ScheduledFork[] {
  return [...Object.entries(json), ...ownEntries(json)]
    .filter(([key, at]) => FORK_KEY.test(key) && at !== null && at !== undefined)
    .map(([key, at]) => ({ key, at: Number(at) }))
    .filter(({ at }) => Number.isSafeInteger(at)) // some clients write 2^64 − 1 for never
    .sort((a, b) => a.at - b.at)
}

/**
 * Lists the chain-specific addresses that change at a block number, such as the entries of `bor.coinbase`.
 */
export function scheduledValuesIn(json: JsonObject): ScheduledFork[] {
  return ownEntries(json).flatMap(([path, values]) =>
    Object.entries(typeof values === 'object' ? (values ?? {}) : {}).flatMap(([at, value]) =>
      /^\d{1,15}$/.test(at) && typeof value === 'string'
        ? { key: `${path}Block`, at: Number(at), value }
        : [],
    ),
  )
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

function rejectUnsupportedChain(json: JsonObject): void {
  for (const [key, name] of Object.entries(OTHER_RULES)) {
    if (json[key] === undefined || json[key] === null || json[key] === false) continue
    if (key === 'clique' && schedulesMerge(json)) continue // it only describes the chain's past
    throw new Fault(
      'chain/unsupported-rules',
      `this release does not support the chain in the genesis: ${name} (config.${key})`,
      { key },
    )
  }
}

function knownUntil(unknownForks: readonly ScheduledFork[], known: ChainConfig): ChainConfig {
  const check = (block: { readonly number: number; readonly timestamp: number }): void => {
    const fork = unknownForks.find((one) => hasReached(block, one))
    if (fork === undefined) return
    throw new Fault(
      'chain/unknown-fork',
      fork.key === MISMATCH_KEY
        ? 'the execution client may have other rules for this block: use a gateway that is linked to a master'
        : `this release does not support the fork at ${fork.key} ${fork.at}: upgrade drover`,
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
