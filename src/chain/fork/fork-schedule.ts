/**
 * Reads a chain's rules from its genesis `config` in geth's format. A chain without a rule set is refused by name. A
 * fork that this release does not know is refused from its first block on. A guessed rule would give wrong state.
 */
import { borFamily } from '#chain/bor/schedule.ts'
import { type JsonObject, jsonObject } from '#chain/codec/json-fields.ts'
import { checkEip170, ethereumFamily, spelledConfig } from '#chain/ethereum/schedule.ts'
import { opStackFamily } from '#chain/op-stack/schedule.ts'
import { Fault } from '#lib/fault.ts'
import { type ChainConfig, type ChainFamily, FORK_KEY, hasReached, type ScheduledFork } from './rules.ts'

/** By the key of a config that has their parameters. A config without such a key is Ethereum's. */
const FAMILIES: Record<string, ChainFamily> = { optimism: opStackFamily, bor: borFamily }

/** Keys that show that a config is for a chain without a rule set. */
const OTHER_RULES: Record<string, string> = {
  arbitrum: 'Arbitrum', parlia: 'BNB Smart Chain', congress: 'proof of authority (congress)',
  clique: 'proof of authority (clique)', aura: 'proof of authority (aura)', istanbul: 'Istanbul BFT', ibft2: 'IBFT 2', qbft: 'QBFT',
  isQuorum: 'Quorum', taiko: 'Taiko', scroll: 'Scroll', enableVerkleAtGenesis: 'Verkle tries', enableUBTAtGenesis: 'binary tries',
} // biome-ignore format: one table

/** @throws Fault chain/unsupported-rules, chain/malformed */
export function parseChainConfig(value: unknown): ChainConfig {
  const json = spelledConfig(value)
  refuseOtherRules(json)
  checkEip170(json)
  const family = FAMILIES[familyKey(json) ?? ''] ?? ethereumFamily
  const unknownForks = forksIn(json).filter(({ key }) => !family.forkKeys.includes(key))
  const [first] = unknownForks
  if (first === undefined) return family.read(json)
  if (first.at > 0) return knownUntil(unknownForks, family.read(json))
  throw new Fault(
    'chain/unsupported-rules',
    `the genesis begins with a fork that this release does not know: config.${first.key}. Upgrade drover, or make a test chain without that key (docs/operations.md, "A test chain of geth")`,
    { key: first.key },
  )
}

/** All forks of a config, known or not, the lowest number or time first. @throws Fault chain/malformed */
export function forksIn(json: JsonObject): ScheduledFork[] {
  return [...Object.entries(json), ...ownEntries(json)]
    .filter(([key, at]) => FORK_KEY.test(key) && at !== null && at !== undefined)
    .map(([key, at]) => ({ key, at: Number(at) }))
    .filter(({ at }) => Number.isSafeInteger(at)) // some clients write 2^64 − 1 for never
    .sort((a, b) => a.at - b.at)
}

/** Addresses that a chain's own parameters set from a block on, such as `bor.coinbase`. */
export function scheduledValuesIn(json: JsonObject): ScheduledFork[] {
  return ownEntries(json).flatMap(([path, values]) =>
    Object.entries(typeof values === 'object' ? (values ?? {}) : {}).flatMap(([at, value]) =>
      /^\d{1,15}$/.test(at) && typeof value === 'string'
        ? { key: `${path}Block`, at: Number(at), value }
        : [],
    ),
  )
}

/** The members of the family's own part of a config, by their paths. */
function ownEntries(json: JsonObject): (readonly [path: string, value: unknown])[] {
  const family = familyKey(json)
  if (family === undefined) return []
  return Object.entries(jsonObject(json[family], `config.${family}`)).map(([key, value]) => [
    `${family}.${key}`,
    value,
  ])
}

function familyKey(json: JsonObject): string | undefined {
  return Object.keys(FAMILIES).find((key) => json[key] !== undefined && json[key] !== null)
}

function refuseOtherRules(json: JsonObject): void {
  for (const [key, name] of Object.entries(OTHER_RULES)) {
    if (json[key] === undefined || json[key] === null || json[key] === false) continue
    throw new Fault(
      'chain/unsupported-rules',
      `the genesis belongs to a chain whose rules this release does not have: ${name} (config.${key})`,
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
      `this release of drover does not know the rules from ${fork.key} ${fork.at} on: it must be upgraded`,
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
    pretendedRules(block) {
      check(block)
      return known.pretendedRules(block)
    },
  }
}
