/**
 * Computes the forks that a master announces in its heartbeats, so that replicas arrive at its node's rules
 * from the config that they started with.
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

/** The number of entries in a heartbeat. */
export const ANNOUNCED_FORKS_MAX = 64
/** The length of a config that heartbeats repeat. */
const CONFIG_LENGTH_MAX = 8_192

/** What replicas know without heartbeats. */
export interface FeedRules {
  /** From the genesis file, a preset or the feed's first record. */
  readonly config: ChainConfig
  /** The feed's first block. */
  readonly base: { readonly number: number; readonly timestamp: number }
}

/**
 * Lists the forks that turn the feed's config into `config`: those after the feed's first block, the unknown and
 * untested ones, and the cancellation of those that `config` lacks. If the feed's config has other rules than that,
 * a replacement for it comes first. If even that does not help, they end with a mismatch, from which on replicas
 * forward calls. There is always room for one more entry.
 *
 * @param known.named forks whose keys the node has confirmed. Any other blob-parameter fork was numbered by
 *   this master, which may have missed one, so it is announced without its number.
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
  const since = Math.max(reportedSince(config) ?? 0, reportedSince(feed.config) ?? 0)
  const differenceAfter = (forks: readonly ScheduledFork[]): number | undefined => {
    const result = withForks(feed.config, forks)
    if (hasIncompleteForks(result) || result.noRules !== config.noRules) return since
    if (configText(ownRulesIn(result.json)) !== configText(ownRulesIn(config.json))) return since
    // A fork of the feed's config would hide an unnamed one at the same time, or add an unknown one.
    const [theirs, ours] = [result, config].map(({ unknownForks }) => unknownForks.map(describeFork))
    const odd = [...config.unknownForks, ...result.unknownForks].find(
      (fork) => !theirs?.includes(describeFork(fork)) || !ours?.includes(describeFork(fork)),
    )
    const oddFrom = odd && (isTimeFork(odd) ? odd.at : since)
    return firstDifference(nearestConfig(result), nearestConfig(config), since) ?? oddFrom
  }

  const schedule = forksIn(config.json).filter(isTimeFork)
  const cancelled = [...new Set([...feedForks.filter(isTimeFork).map(({ key }) => key), ...known.activated])]
    .filter((key) => !schedule.some((fork) => fork.key === key))
    .map((key) => ({ key, at: NEVER }))
  const later = config.noRules === undefined ? forksAfter(config.json, feed.base).map(announced) : []
  const open = [...config.unknownForks, ...(config.untestedForks ?? [])].filter(
    (fork) => hasReached(feed.base, fork) || !later.some(({ key }) => key === fork.key),
  )
  const usual = [...open, ...later, ...cancelled]
  if (usual.length > ANNOUNCED_FORKS_MAX - 2) return [mismatchFrom(0)]
  const differsFrom = differenceAfter(usual)
  if (differsFrom === undefined) return usual

  const { chainId, noRules } = config
  const value = configText(
    noRules === undefined ? configForReplicas(configUpTo(config.json, feed.base)) : { chainId, noRules },
  )
  const whole = [{ key: CONFIG_KEY, at: 0, value }, ...usual]
  const isEnough = value.length <= CONFIG_LENGTH_MAX && differenceAfter(whole) === undefined
  return isEnough ? whole : [...usual, mismatchFrom(differsFrom)]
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

function rulesAt(config: ChainConfig, timestamp: number): Rules | 'unknown' | 'mismatch' {
  if (config.unknownForks.some(({ key, at }) => key === MISMATCH_KEY && at <= timestamp)) return 'mismatch'
  try {
    return config.simulatedRules({ number: NEVER, timestamp, merged: true })
  } catch (error) {
    if (faultCode(error) !== 'chain/unknown-fork') throw error
    return 'unknown'
  }
}
