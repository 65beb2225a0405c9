/** The rules of a chain at a block: which forks are active, from a genesis `config` in geth's format. */
import type { JsonObject } from '#chain/codec/json-fields.ts'
import type { RuleSet } from './rule-set.ts'

/** Forks that change execution, oldest first. Blob-parameter forks (EIP-7892) are values, not forks. */
export const FORKS = [
  'frontier', 'homestead', 'dao', 'tangerine', 'spuriousDragon', 'byzantium', 'constantinople', 'petersburg', 'istanbul',
  'muirGlacier', 'berlin', 'london', 'arrowGlacier', 'grayGlacier', 'merge', 'shanghai', 'cancun', 'prague', 'osaka', 'amsterdam',
] as const // biome-ignore format: one table
export type Fork = (typeof FORKS)[number]
const PLACES = Object.fromEntries(FORKS.map((fork, i) => [fork, i])) as Record<Fork, number>

/** EIP-4844, EIP-7840, EIP-7892. */
export interface BlobParameters {
  readonly target: number
  readonly max: number
  readonly baseFeeUpdateFraction: bigint
}

/** The rules of one block. */
export interface Rules {
  readonly chainId: bigint
  /** On another chain, the Ethereum fork whose EVM it has. */
  readonly fork: Fork
  readonly set: RuleSet
  /** From Cancun on. `max` is 0 on a chain that has the fields of blobs, but no blobs. */
  readonly blob?: BlobParameters
  /** True only for the block in which the DAO fork moves balances (EIP-779). */
  readonly isDaoFork?: boolean
  /** EIP-6110. */
  readonly depositContract?: Uint8Array
}

/** The forks of a chain, oldest first. */
export interface Schedule {
  /** Block numbers at which rules change, ascending and distinct. */
  readonly blocks: readonly number[]
  /** By time: named forks and blob-parameter forks, oldest first. */
  readonly times: readonly TimeFork[]
}

export interface TimeFork {
  /** Seconds. */
  readonly at: number
  /** Present where the fork sets blob parameters. */
  readonly blob?: BlobParameters
}

export const FORK_KEY = /^.{1,100}(Time|Block)$/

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
}

/** A fork in the beat of a master. */
export interface ToldFork extends ScheduledFork {
  /** The master's client has reached it, and the master does not know its rules. */
  readonly isRefused?: true
}

/** Chains whose configs are read alike. */
export interface ChainFamily {
  /** All forks that this release knows, as in {@link ScheduledFork}. */
  readonly forkKeys: readonly string[]
  /** @throws Fault chain/malformed */
  read(config: JsonObject): ChainConfig
}

export interface ChainConfig {
  /** The `config` that was read. */
  readonly json: JsonObject
  /** Forks that are scheduled, and that this release does not know. */
  readonly unknownForks: readonly ScheduledFork[]
  readonly chainId: bigint
  readonly schedule: Schedule
  /** The rules of the block of this number and timestamp (seconds). @throws Fault chain/unknown-fork */
  rulesAt(number: number, timestamp: number): Rules
  /**
   * The rules of a simulated block. The caller says whether the block comes after the Merge; later forks need
   * that.
   */
  pretendedRules(block: {
    readonly number: number
    readonly timestamp: number
    readonly merged: boolean
  }): Rules
}

/** True where `rules` are those of `fork` or later. */
export function isActive(rules: Rules, fork: Fork): boolean {
  return PLACES[rules.fork] >= PLACES[fork]
}

/** True where the block is the fork's first or a later one. */
export function hasReached(
  block: { readonly number: number; readonly timestamp: number },
  { key, at }: ScheduledFork,
): boolean {
  return (key.endsWith('Time') ? block.timestamp : block.number) >= at
}
