/** Types for a chain's config and fork schedule, and for the rules that apply to one block. */
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { RuleSet } from './rule-set.ts'

/**
 * Ethereum's forks that activate by timestamp, oldest first. The config key of each is its name followed by `Time`.
 * The schedule, the blob schedule and `eth_config` all derive their forks from this list.
 */
export const TIME_FORKS = ['shanghai', 'cancun', 'prague', 'osaka', 'amsterdam'] as const

/** Forks that change execution, oldest first. Blob-parameter forks (EIP-7892) are values, not forks. */
export const FORKS = [
  'frontier', 'homestead', 'dao', 'tangerine', 'spuriousDragon', 'byzantium', 'constantinople', 'petersburg', 'istanbul',
  'muirGlacier', 'berlin', 'london', 'arrowGlacier', 'grayGlacier', 'merge', ...TIME_FORKS,
] as const // biome-ignore format: one table
export type Fork = (typeof FORKS)[number]
const FORK_INDEX = Object.fromEntries(FORKS.map((fork, i) => [fork, i])) as Record<Fork, number>

/** The blob target and limit per block, and the fee parameter, of one fork (EIP-4844, EIP-7840, EIP-7892). */
export interface BlobParameters {
  readonly target: number
  readonly max: number
  readonly baseFeeUpdateFraction: bigint
}

/** The rules of one block. */
export interface Rules {
  readonly chainId: bigint
  /** On chains other than Ethereum, the Ethereum fork with the same EVM. */
  readonly fork: Fork
  readonly set: RuleSet
  /** From Cancun on. `max` is 0 on a chain that has the blob header fields but no blobs. */
  readonly blob?: BlobParameters
  /** True only for the block in which the DAO fork moves balances (EIP-779). */
  readonly isDaoFork?: boolean
  /** The address of the deposit contract (EIP-6110). */
  readonly depositContract?: Uint8Array
}

/** The forks of a chain, oldest first. */
export interface Schedule {
  /** Block numbers at which rules change, ascending and distinct. */
  readonly blocks: readonly number[]
  /** The forks that activate by timestamp, both named and blob-parameter forks, oldest first. */
  readonly times: readonly TimeFork[]
}

export interface TimeFork {
  /** The activation time in seconds. */
  readonly at: number
  /** Present where the fork sets blob parameters. */
  readonly blob?: BlobParameters
}

/** Matches the config key of a fork. */
export const FORK_KEY = /^.{1,100}(Time|Block)$/

/**
 * The key of an entry that a master announces on the feed like a fork, but that means that its node may have
 * other rules than replicas from that time on. It acts as an unknown fork for as long as it is announced.
 */
export const MISMATCH_KEY = 'mismatchTime'

/**
 * The key of an entry that a master announces on the feed like a fork, but whose value is a whole config as
 * JSON. It replaces the feed's config for as long as it is announced.
 */
export const CONFIG_KEY = 'configTime'

/**
 * The key of an entry that a master announces like an unknown fork, but that means that its node was seen to
 * differ from the rules, from that time on at the earliest.
 */
export const DIFFERENCE_KEY = 'nodeDiffersTime'

/**
 * The key of an entry that a master announces like a trusted unknown fork, but that means that its node may
 * have precompiles which the rules lack.
 */
export const PRECOMPILES_KEY = 'unconfirmedPrecompilesTime'

/** A fork as a config names it. */
export interface ScheduledFork {
  /** Its path in the config: `osakaTime`, `bor.rioBlock`. */
  readonly key: string
  /** Seconds where the key ends in `Time`, else a block number. */
  readonly at: number
  /** Present where only a parameter changes: `bor.coinbaseBlock` is the entry of `bor.coinbase` for block `at`. */
  readonly value?: string
  /** Present where the fork sets blob parameters. */
  readonly blob?: BlobParameters
  /**
   * Present where a master announces a fork that is unknown to it, or whose rules have never run against a
   * real node. True if the master nevertheless trusts the nearest rules after that fork (`trust.ts`).
   */
  readonly isTrusted?: boolean
}

/** A group of chains that share a config format, such as Ethereum or the OP stack. */
export interface ChainFamily {
  /** The config keys of all forks that this release supports, as in {@link ScheduledFork}. */
  readonly forkKeys: readonly string[]
  /** Those of `forkKeys` whose rules have never run against a real node. The operator must enable them. */
  readonly untestedKeys?: readonly string[]
  /**
   * Returns whether a fork of this config is known to bring rules that this release lacks. Such a fork counts
   * as unknown even if it is among `forkKeys`, and masters never trust it, however many blocks execute
   * correctly.
   */
  lacksRules?(key: string, config: JsonObject): boolean
  /** Returns whether, from this fork on, no release is meant to have the chain's rules. */
  endsRules?(key: string): boolean
  /**
   * The keys of the family's own config section, such as `config.bor`, that replicas need, other than forks.
   */
  readonly parameterKeys?: readonly string[]
  /**
   * Parses a config of this family.
   *
   * @throws Fault chain/malformed
   */
  read(config: JsonObject): ChainConfig
}

export interface ChainConfig {
  /** The `config` that was read. */
  readonly json: JsonObject
  /** Scheduled forks that this release does not know, except for those that the config marks as trusted. */
  readonly unknownForks: readonly ScheduledFork[]
  /**
   * Scheduled forks whose rules have never run against a real node, except for those that are marked as
   * trusted.
   */
  readonly untestedForks?: readonly ScheduledFork[] | undefined
  /** Why the chain has no rule set at all, if that is so. `rulesAt` then throws for every block. */
  readonly noRules?: string | undefined
  readonly chainId: bigint
  readonly schedule: Schedule
  /**
   * Returns the rules of the block with this number and timestamp (seconds).
   *
   * @throws Fault chain/unknown-fork
   */
  rulesAt(number: number, timestamp: number): Rules
  /**
   * Returns the rules of a simulated block. The caller specifies whether the block is post-Merge, which later
   * forks require.
   */
  simulatedRules(block: {
    readonly number: number
    readonly timestamp: number
    readonly merged: boolean
  }): Rules
  /**
   * On a replica, returns the rules under which a master has executed a block. Unlike `rulesAt`, it does not wait until
   * all masters trust them, so it is only for encoding that block's own data.
   */
  executedRulesAt?(number: number, timestamp: number): Rules
}

/** Returns whether `fork` is active under `rules`. */
export function isActive(rules: Pick<Rules, 'fork'>, fork: Fork): boolean {
  return FORK_INDEX[rules.fork] >= FORK_INDEX[fork]
}

/**
 * Formats a fork for logs, such as `osakaTime 1764798551`. The text also identifies the fork. A fork whose
 * name is unknown has the placeholder key `unnamedTime` or `unnamed<timestamp>Time`, and both are shown
 * alike.
 */
export function describeFork({ key, at }: ScheduledFork): string {
  return `${key.replace(/^unnamed\d+/, 'unnamed')} ${at}`
}

/** Returns whether a fork activates by timestamp, and not by block number. */
export function isTimeFork({ key }: ScheduledFork): boolean {
  return key.endsWith('Time')
}

/** Returns whether a block is at or after a fork's activation block or timestamp. */
export function hasReached(
  block: { readonly number: number; readonly timestamp: number },
  fork: ScheduledFork,
): boolean {
  return (isTimeFork(fork) ? block.timestamp : block.number) >= fork.at
}
