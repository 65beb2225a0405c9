/**
 * Computes the forks that a master announces in its heartbeats on the feed. Replicas start with the feed's
 * original config, and add the announced forks to it, so that they arrive at the rules of the master's node.
 *
 * The list can have three special entries. A *cancellation* removes a fork. A *replacement config* takes the
 * place of the feed's whole config. A *mismatch entry* says that replicas cannot arrive at the node's rules
 * from its time on, so that they must forward calls. An *unknown* fork is one that this release has no rules
 * for, and the rules of an *untested* one have never run against a real node.
 */
import { faultCode } from '#base/lib/fault.ts'
import { forksIn } from './fork-keys.ts'
import { configForReplicas, nearestConfig, ownRulesIn } from './fork-schedule.ts'
import {
  configText,
  configUpTo,
  forksAfter,
  hasIncompleteForks,
  isSameBlob,
  NEVER,
  UNNAMED_FORK_KEYS,
  withForks,
} from './later-forks.ts'
import { reportedSince } from './reported-rules.ts'
import {
  type ChainConfig,
  CONFIG_KEY,
  describeFork,
  hasReached,
  isTimeFork,
  MISMATCH_KEY,
  type Rules,
  type ScheduledFork,
} from './rules.ts'

/** Maximum number of fork entries in a heartbeat. */
export const ANNOUNCED_FORKS_MAX = 64
/** Maximum length of a replacement config, as JSON. Every heartbeat repeats it. */
const CONFIG_LENGTH_MAX = 8_192

/** What replicas know without heartbeats. */
export interface FeedRules {
  /** From the genesis file, a preset or the feed's first record. */
  readonly config: ChainConfig
  /** The feed's first block. */
  readonly base: { readonly number: number; readonly timestamp: number }
}

/**
 * Lists the forks that turn the feed's config into `config`: those after the feed's first block, the unknown
 * and untested ones, and the cancellation of those that `config` lacks.
 *
 * If these forks alone do not give the feed's config the same rules, the list begins with a replacement
 * config. If that is not enough either, the list ends with a mismatch entry, from whose time on replicas
 * forward calls. The result leaves room below `ANNOUNCED_FORKS_MAX`, so that the caller can add
 * two.
 *
 * @param known.named forks whose keys the node has confirmed. For any other blob-parameter fork, this master
 * has chosen the number in its key, as in `bpo3Time`. The master may have missed an earlier one, so the fork
 * is announced without a number.
 * @param known.activated keys of forks that replicas may have stored as active
 */
export function forksToAnnounce(
  config: ChainConfig,
  feed: FeedRules,
  known: { readonly named: readonly ScheduledFork[]; readonly activated: ReadonlySet<string> },
): ScheduledFork[] {
  const feedForks = forksIn(feed.config.json)
  const named = new Set([...feedForks, ...known.named].map(({ key }) => key))
  const announced = (fork: ScheduledFork): ScheduledFork =>
    /^bpo\d/.test(fork.key) && !named.has(fork.key) ? { ...fork, key: UNNAMED_FORK_KEYS.blobs } : fork

  // A config that was built from `eth_config` is right only from some time on, so compare the two configs
  // only from the time at which both are.
  const since = Math.max(reportedSince(config) ?? 0, reportedSince(feed.config) ?? 0)
  const differenceAfter = (forks: readonly ScheduledFork[]) =>
    disagreementFrom(withForks(feed.config, forks), config, since)

  // Collect the entries. `cancelled` has the forks that replicas know of but `config` lacks, and `later`
  // those after the feed's first block. `open` has the unknown and untested forks that `later` does not
  // cover. `noRules` is set if the chain has no rule set at all.
  const schedule = forksIn(config.json).filter(isTimeFork)
  const cancelled = [...new Set([...feedForks.filter(isTimeFork).map(({ key }) => key), ...known.activated])]
    .filter((key) => !schedule.some((fork) => fork.key === key))
    .map((key) => ({ key, at: NEVER }))
  const later = config.noRules === undefined ? forksAfter(config.json, feed.base).map(announced) : []
  const open = [...config.unknownForks, ...(config.untestedForks ?? [])].filter(
    (fork) => hasReached(feed.base, fork) || !later.some(({ key }) => key === fork.key),
  )
  const usual = [...open, ...later, ...cancelled]

  // Give up if there is no room for three more entries: a replacement config or a mismatch entry, and the
  // caller's.
  if (usual.length > ANNOUNCED_FORKS_MAX - 3) return [mismatchFrom(0)]

  const differsFrom = differenceAfter(usual)
  if (differsFrom === undefined) return usual

  // The forks alone are not enough, so try to replace the whole config.
  const { chainId, noRules } = config
  const value = configText(
    noRules === undefined ? configForReplicas(configUpTo(config.json, feed.base)) : { chainId, noRules },
  )
  const whole = [{ key: CONFIG_KEY, at: 0, value }, ...usual]
  const isEnough = value.length <= CONFIG_LENGTH_MAX && differenceAfter(whole) === undefined
  return isEnough ? whole : [...usual, mismatchFrom(differsFrom)]
}

/**
 * Returns the timestamp from which `result`, the config that replicas would arrive at, differs from the
 * master's `config`, or undefined if they agree. For a difference that is not tied to a timestamp, such as
 * another parameter of the chain, it returns `since`, the time from which both configs are meant to be right.
 */
function disagreementFrom(result: ChainConfig, config: ChainConfig, since: number): number | undefined {
  // Compare what does not depend on time: whether all announced forks fitted the config, whether the chain
  // has rules at all, and the ways in which its rules differ from Ethereum's.
  if (hasIncompleteForks(result) || result.noRules !== config.noRules) return since
  if (configText(ownRulesIn(result.json)) !== configText(ownRulesIn(config.json))) return since

  // Look for an unknown fork that only one side has. That happens if the feed's config has an unknown fork of
  // its own, or if it has a fork at the same time as one that is announced without a name, which is then not
  // added.
  const inResult = result.unknownForks.map(describeFork)
  const inConfig = config.unknownForks.map(describeFork)
  const unshared = [...config.unknownForks, ...result.unknownForks].find(
    (fork) => !inResult.includes(describeFork(fork)) || !inConfig.includes(describeFork(fork)),
  )
  const unsharedFrom = unshared && (isTimeFork(unshared) ? unshared.at : since)

  // Compare the schedules with the unknown forks left out (`nearestConfig`).
  return firstDifference(nearestConfig(result), nearestConfig(config), since) ?? unsharedFrom
}

/** Returns the entry that makes replicas forward calls from a timestamp on. */
export function mismatchFrom(timestamp: number): ScheduledFork {
  return { key: MISMATCH_KEY, at: timestamp }
}

/**
 * Returns the first timestamp from `since` on at which two configs have different rules, or undefined if
 * there is none before an unknown fork of either. Block-number forks are treated as past.
 */
export function firstDifference(one: ChainConfig, other: ChainConfig, since = 0): number | undefined {
  const forks = [...forksIn(one.json), ...forksIn(other.json)].filter(isTimeFork)
  const times = new Set([since, ...forks.map(({ at }) => at).filter((at) => at > since)])

  for (const timestamp of [...times].sort((a, b) => a - b)) {
    const a = rulesAt(one, timestamp)
    const b = rulesAt(other, timestamp)
    if (a === 'unknown' || b === 'unknown' || (a === 'mismatch' && b === 'mismatch')) return undefined
    if (a === 'mismatch' || b === 'mismatch' || a.fork !== b.fork || !isSameBlob(a.blob, b.blob))
      return timestamp
  }
  return undefined
}

/** Returns a config's rules at a timestamp, or why it has none. The highest block number (`NEVER`) makes all block-number forks past. */
function rulesAt(config: ChainConfig, timestamp: number): Rules | 'unknown' | 'mismatch' {
  if (config.unknownForks.some(({ key, at }) => key === MISMATCH_KEY && at <= timestamp)) return 'mismatch'

  try {
    return config.simulatedRules({ number: NEVER, timestamp, merged: true })
  } catch (error) {
    if (faultCode(error) !== 'chain/unknown-fork') throw error
    return 'unknown'
  }
}
