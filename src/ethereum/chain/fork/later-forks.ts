/**
 * Handles forks that are scheduled after a cluster was created. A feed or genesis file keeps its original
 * config. Masters learn of later forks from their nodes and announce them in heartbeats, and each process
 * merges them into that config.
 *
 * Two announced entries are not real forks. A *replacement config* (`CONFIG_KEY`) takes the place of the
 * whole config. A *mismatch entry* (`MISMATCH_KEY`) says that the node may have other rules from its time on.
 * An *unknown* fork is one that this release has no rules for. Marking it as *trusted* means assuming that it
 * changes nothing.
 */
import { toJsonInteger } from '#base/lib/json-integer.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { blobParameters, blobScheduleIn } from '#ethereum/chain/ethereum/blob-schedule.ts'
import { ethereumFamily } from '#ethereum/chain/ethereum/schedule.ts'
import { faultCode } from '#base/lib/fault.ts'
import { forksIn, withValue } from './fork-keys.ts'
import { configWithoutRules, parseChainConfig, scheduledValuesIn, withTrustedForks } from './fork-schedule.ts'
import {
  type BlobParameters,
  type ChainConfig,
  CONFIG_KEY,
  describeFork,
  hasReached,
  MISMATCH_KEY,
  type ScheduledFork,
} from './rules.ts'

/**
 * Placeholder keys for forks learned from `eth_config`, which does not name them. A named fork with the same
 * activation time takes precedence.
 */
export const UNNAMED_FORK_KEYS = { blobs: 'bpoTime', unknown: 'unnamedTime' } as const

/**
 * Returns whether a fork is unknown and has no name. The first such fork has the key `unnamedTime`, and
 * further ones have `unnamed<timestamp>Time`.
 */
export function isUnnamed({ key }: ScheduledFork): boolean {
  return /^unnamed\d*Time$/.test(key)
}

/** The activation time with which a master announces that a fork is cancelled. */
export const NEVER = Number.MAX_SAFE_INTEGER

/**
 * Lists the forks that a config schedules after `block`. Ethereum's block-number forks are treated as past on
 * every chain.
 *
 * @throws Fault chain/malformed
 */
export function forksAfter(
  json: JsonObject,
  block: { readonly number: number; readonly timestamp: number },
): ScheduledFork[] {
  const blobs = blobScheduleIn(json)
  const isHistory = (key: string): boolean => key.endsWith('Block') && ethereumFamily.forkKeys.includes(key)

  return [...forksIn(json), ...scheduledValuesIn(json)]
    .filter((fork) => !hasReached(block, fork) && !isHistory(fork.key))
    .map((fork) => {
      const name = fork.key.replace(/Time$/, '')
      return blobs[name] ? { ...fork, blob: blobParameters(blobs[name], name) } : fork
    })
}

/**
 * Returns the config with the announced `entries` added. If two forks have the same name, the later one in
 * the list wins, except that the earliest of several mismatch entries wins. If the result would be malformed,
 * the new forks are added as unknown forks. A fork is trusted only if all its entries have `isTrusted`.
 */
export function withForks(config: ChainConfig, entries: readonly ScheduledFork[]): ChainConfig {
  const forks = entries.filter(({ key }) => key !== CONFIG_KEY)
  const base = replacement(config, entries)
  if (forks.length === 0) return base

  const untrusted = new Set(forks.filter(({ isTrusted }) => !isTrusted).map(describeFork))
  const trusted = forks.filter((fork) => !untrusted.has(describeFork(fork)))
  return withTrustedForks(addForks(base, forks), trusted)
}

/** Returns the last replacement config among `entries`, or `config` if there is none. */
function replacement(config: ChainConfig, entries: readonly ScheduledFork[]): ChainConfig {
  const text = entries.findLast(({ key }) => key === CONFIG_KEY)?.value
  try {
    return text === undefined ? config : parseChainConfig(JSON.parse(text))
  } catch (error) {
    if (!(error instanceof SyntaxError) && !faultCode(error)?.startsWith('chain/')) throw error
    return configWithoutRules(config.chainId, "this release cannot read the masters' chain config")
  }
}

function addForks(config: ChainConfig, forks: readonly ScheduledFork[]): ChainConfig {
  const withKey = (key: string) => forks.filter((fork) => fork.key === key).sort((a, b) => a.at - b.at)
  const unnamed = [
    ...withKey(UNNAMED_FORK_KEYS.blobs),
    ...forks.filter((fork) => isUnnamed(fork) && fork.at !== NEVER).sort((a, b) => a.at - b.at),
  ]
  const named = [...forks.filter((fork) => !unnamed.includes(fork)), ...withKey(MISMATCH_KEY).slice(0, 1)]

  try {
    return parseChainConfig(unnamed.reduce(addUnnamed, named.reduce(add, config.json)))
  } catch (error) {
    if (faultCode(error) !== 'chain/malformed') throw error

    // The forks do not fit the config. Add them under keys that no release knows, so that they count as
    // unknown.
    const unusable = forks
      .filter(({ key, at }) => config.json[key] !== at && at !== NEVER)
      .map(({ key, at }) => [`${INCOMPLETE}${key}`, at])
    return parseChainConfig({ ...config.json, ...Object.fromEntries(unusable) })
  }
}

/** The prefix for the key of a fork that did not fit the config. */
const INCOMPLETE = 'incomplete '

/** Returns whether `withForks` had to add forks as unknown ones, because they did not fit the config. */
export function hasIncompleteForks({ unknownForks }: ChainConfig): boolean {
  return unknownForks.some(({ key }) => key.startsWith(INCOMPLETE))
}

/** Returns the config without the forks after `block`, which may still be rescheduled or cancelled. */
export function configUpTo(
  json: JsonObject,
  block: { readonly number: number; readonly timestamp: number },
): JsonObject {
  return forksAfter(json, block).reduce((rest, fork) => withValue(rest, pathOf(fork), undefined), json)
}

/** Serializes a config or a list of forks as JSON. An integer beyond 2^53 becomes a decimal string. */
export function configText(value: JsonObject | readonly ScheduledFork[]): string {
  return JSON.stringify(value, (_, field: unknown) =>
    typeof field === 'bigint' ? toJsonInteger(field) : field,
  )
}

/** Returns whether two sets of blob parameters are equal, or both absent. */
export function isSameBlob(one: BlobParameters | undefined, other: BlobParameters | undefined): boolean {
  return (['target', 'max', 'baseFeeUpdateFraction'] as const).every((key) => one?.[key] === other?.[key])
}

/** Returns the config with a fork and its blob parameters added, or with the fork removed if it is cancelled. */
function add(json: JsonObject, fork: ScheduledFork): JsonObject {
  const { key, at, blob, value = at } = fork
  if (at === NEVER) return withValue(json, key, undefined)
  const added = withValue(json, pathOf(fork), value)
  return blob === undefined ? added : withValue(added, `blobSchedule.${key.replace(/Time$/, '')}`, blob)
}

/** Returns the config with a fork added under a generated key, unless it already has a fork at that time. */
function addUnnamed(json: JsonObject, fork: ScheduledFork): JsonObject {
  const times = forksIn(json).filter(({ key }) => key.endsWith('Time'))
  if (times.some(({ at }) => at === fork.at)) return json

  if (isUnnamed(fork)) {
    const key = UNNAMED_FORK_KEYS.unknown
    return { ...json, [json[key] === undefined ? key : `unnamed${fork.at}Time`]: fork.at }
  }

  const last = Math.max(0, ...times.map(({ key }) => Number(/^bpo(\d+)/.exec(key)?.[1] ?? 0)))
  return add(json, { ...fork, key: `bpo${last + 1}Time` })
}

/**
 * Returns a fork's path in the config. An entry with a `value` changes a parameter at a block, and lies in a
 * table by block number, as in `bor.coinbase.100`.
 */
function pathOf({ key, at, value }: ScheduledFork): string {
  return value === undefined ? key : key.replace(/Block$/, `.${at}`)
}
