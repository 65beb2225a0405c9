/**
 * Decides whether the rules of a block are trusted, so that replicas may run calls under them. Blocks are
 * proven against their headers with or without rules, but nothing verifies the result of a call.
 *
 * Rules are trusted unless the block has reached a fork that is unknown or has never run against a real node,
 * or an earlier block failed execution although it was valid.
 *
 * An unknown fork is one that this release has no rules for. It counts as harmless if blocks after it had
 * been executed under trusted rules before the fork was first seen, or if a known fork has followed it.
 * Otherwise it is *doubted*. Blocks that execute correctly after a fork was seen are counted, but do not
 * restore trust, because they need not use what the fork has changed.
 *
 * The operator must then trust the rules with `--trust-rules-at`. That option takes effect only when the
 * chain reaches the block that it names, so a huge value cannot trust future forks in advance. The next
 * failed block withdraws it.
 *
 * On a chain without a preset, a master may also find that its node *differs* from the rules. It then has no
 * trusted rules for as long as that lasts, unless the option names a block since the difference was first seen.
 *
 * The evidence is a `RulesRecord`. Every master publishes its own in its heartbeats and merges those on the
 * feed, so the evidence outlives restarts and lost data directories.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { faultCode } from '#base/lib/fault.ts'
import { isEthereumConfig, knownForksIn, lacksRules, nearestConfig } from './fork-schedule.ts'
import { type ChainConfig, describeFork, hasReached, isTimeFork, type ScheduledFork } from './rules.ts'

/** Maximum number of unknown forks in a record. Beyond that, the oldest are dropped. */
export const DOUBTED_FORKS_MAX = 64
/** Maximum number of differences in a record. Beyond that, the oldest are dropped. */
export const DIFFERENCES_MAX = 8

/** A block's number and timestamp, which together determine the forks that it has reached. */
export interface ChainPoint {
  readonly number: number
  readonly timestamp: number
}

export interface ExecutedBlock extends ChainPoint {
  /**
   * Identifies the rules under which the block was executed. Its outcome is no evidence about other rules.
   */
  readonly rules: string
}

/**
 * A block that failed execution or broke a header rule, although it is valid: its state changes were proven
 * in another way, or the node had long built on it.
 */
export interface FailedBlock extends ExecutedBlock {
  /** The value of `--trust-rules-at` that the failure has withdrawn. */
  readonly trustedAt?: number
}

/** A block that has failed under the rules, but is not yet known to be valid. */
export interface SuspectBlock extends ExecutedBlock {
  readonly hash: BlockHash
}

/** A way in which a node was seen to differ from the rules. It is kept after it has ended, in case it recurs. */
export interface NodeDifference {
  /** A clause for the operator, which also identifies the difference. */
  readonly reason: string
  /** The lowest value of `--trust-rules-at` that accepts it. */
  readonly number: number
  /** The earliest timestamp of a block that it may concern. */
  readonly timestamp: number
}

/** What a master has learned about its rules by executing blocks, and by probing its node. */
export interface RulesRecord {
  /** The newest block that was executed and proven under trusted rules. */
  readonly proven?: ExecutedBlock
  readonly failed?: FailedBlock
  readonly suspect?: SuspectBlock
  readonly differences?: readonly NodeDifference[]
  /**
   * The unknown forks that the chain has reached, except for those that `proven` had passed before they were
   * first seen.
   */
  readonly doubted: readonly ScheduledFork[]
  /**
   * The number of blocks that have executed correctly under untrusted rules since the last fork or failure.
   */
  readonly matched: number
  /** Set if the master has no trusted rules for its node's head. It then lets other masters publish first. */
  readonly isUntrusted?: true
}

/** The records on the feed. `own` is from this master's previous run. */
export interface FeedRecords {
  readonly own: RulesRecord | undefined
  readonly others: readonly RulesRecord[]
}

/** The trust of one master in its rules. Each method takes the config that the master currently has. */
export class RulesTrust {
  readonly #trustedAt: number | undefined
  #hasReachedTrusted = false

  /**
   * The timestamps of some blocks, by block number. They are needed to order these blocks and forks that
   * activate by time.
   */
  readonly #timestamps = new Map<number, number>()

  #proven: ExecutedBlock | undefined
  #failures: FailedBlock[] = []
  #suspect: SuspectBlock | undefined
  #differences: NodeDifference[] = []
  /**
   * The unknown forks that are not known to be harmless, by `describeFork`. This includes upcoming forks,
   * which `record` leaves out because they may still be cancelled.
   */
  readonly #doubted = new Map<string, ScheduledFork & { isReached: boolean }>()

  /** Caches `nearestConfig` for the last config. */
  #nearest: { readonly of: ChainConfig; readonly config: ChainConfig } | undefined
  /**
   * The count for `RulesRecord.matched`, with the number of unknown and untested forks that the counted
   * blocks had reached. The count starts again when that number changes.
   */
  #matched: { readonly count: number; readonly forks?: number } | undefined

  /** @param trustedAt the value of `--trust-rules-at` */
  constructor(trustedAt: number | undefined) {
    this.#trustedAt = trustedAt
  }

  /** Merges the records on the feed. Call it before the first `observe`. */
  merge(config: ChainConfig, { own, others }: FeedRecords): void {
    // Continue this master's previous run at the first call.
    if (this.#matched === undefined) {
      this.#matched = { count: own?.matched ?? 0 }
      this.#suspect = own?.suspect
    }

    for (const { proven, failed, doubted, differences = [] } of own ? [own, ...others] : others) {
      // Adopt a newer proven block only if this master has the same rules for it, because another release may
      // have proven it with a fork that this one does not know.
      const isNewer = proven !== undefined && proven.number > (this.#proven?.number ?? -1)
      if (isNewer && proven.rules === this.#nameOfRules(config, proven)) this.#proven = proven
      if (failed !== undefined) this.#addFailure(failed)
      for (const fork of doubted) this.#doubt(fork, { isReached: true })
      for (const difference of differences) this.#addDifference(difference)
    }
  }

  /** Lists the blocks up to `head` whose timestamps are needed. Pass each to `locate`. */
  blocksToLocate({ unknownForks }: ChainConfig, head: number): number[] {
    const numbers = unknownForks.flatMap((fork) => (isTimeFork(fork) ? [] : fork.at))
    return [...new Set([this.#trustedAt ?? 0, ...numbers])].filter(
      (number) => number <= head && !this.#timestamps.has(number),
    )
  }

  /** Records the timestamp of a block that `blocksToLocate` has listed. */
  locate(block: ChainPoint): void {
    this.#timestamps.set(block.number, block.timestamp)
  }

  /**
   * Records that the node's chain has reached a block, and records the config's unknown forks that are not
   * proven harmless.
   */
  observe(config: ChainConfig, block: ChainPoint): void {
    this.#hasReachedTrusted ||= block.number >= (this.#trustedAt ?? Infinity)
    if (block.number === this.#trustedAt) this.locate(block)

    // A fork that is known to bring rules which this release lacks (`lacksRules`) is never harmless.
    for (const fork of config.unknownForks)
      if (lacksRules(fork, config.json) || !this.#isProvenHarmless(fork))
        this.#doubt(fork, { isReached: hasReached(block, fork) })
  }

  /** Returns why the nearest rules are not trusted for a block, or undefined if they are. */
  objection(config: ChainConfig, block: ChainPoint): string | undefined {
    const isOpen = (fork: ScheduledFork) => hasReached(block, fork) && !this.trusts(config, fork, block)
    const unknown = config.unknownForks.filter(isOpen)
    const untested = config.untestedForks?.findLast(isOpen)
    const failure = this.#openFailure(config)

    // Name the first unknown fork and the newest three, because `--trust-rules-at` would cover them all.
    const named = unknown.filter((_, i) => i === 0 || i >= unknown.length - 3).map(describeFork)
    if (named.length > 0) return `this release does not know the fork ${named.join(', nor ')}`

    if (failure !== undefined && !this.#isBeforeCause(config, block, failure))
      return `block ${failure.number} failed execution, although the node has accepted it`
    if (untested === undefined) return undefined
    return `the rules of the fork ${describeFork(untested)} have never run against a real node`
  }

  /**
   * Returns whether the rules are trusted despite an unknown or untested fork, at `block` or by default at
   * the last proven block.
   */
  trusts(config: ChainConfig, fork: ScheduledFork, block: ChainPoint | undefined = this.#proven): boolean {
    // The operator's `--trust-rules-at` covers every fork up to its block, unless a failure has withdrawn it.
    const declared = this.#declared()
    if (declared && hasReached(declared, fork) && this.#openFailure(config) === undefined) return true

    // Without the operator, only an unknown fork can be trusted, and only on evidence.
    if (lacksRules(fork, config.json) || !config.unknownForks.includes(fork)) return false
    return this.#isProvenHarmless(fork) || (block !== undefined && this.#isSuperseded(config, fork, block))
  }

  /** Records that execution has reproduced a block's header. */
  matched(config: ChainConfig, block: ChainPoint, { wasTrusted }: { readonly wasTrusted: boolean }): void {
    if (wasTrusted && block.number > (this.#proven?.number ?? -1))
      this.#proven = {
        number: block.number,
        timestamp: block.timestamp,
        rules: this.#nameOfRules(config, block),
      }

    const forks = [...config.unknownForks, ...(config.untestedForks ?? [])].filter((fork) =>
      hasReached(block, fork),
    ).length
    const { count = 0, forks: forksBefore = forks } = this.#matched ?? {}

    // Count only blocks under untrusted rules, and start again at each new fork.
    if (wasTrusted) this.#matched = { forks, count: 0 }
    else this.#matched = { forks, count: forksBefore === forks ? count + 1 : 1 }
  }

  /** Records that a valid block has failed execution. */
  failed(config: ChainConfig, { number, timestamp }: ChainPoint): void {
    const rules = this.#nameOfRules(config, { number, timestamp })
    const trustedAt = this.#trustedAt
    this.#addFailure({ number, timestamp, rules, ...(trustedAt !== undefined && { trustedAt }) })
    this.#matched = { count: 0 }
  }

  /** Remembers a block that has failed under the rules until it is known to be valid, or forgets it. */
  setSuspect(config: ChainConfig, block: Omit<SuspectBlock, 'rules'> | undefined): void {
    this.#suspect = block && {
      number: block.number,
      timestamp: block.timestamp,
      hash: block.hash,
      rules: this.#nameOfRules(config, block),
    }
  }

  /** Returns the block from `setSuspect`, also after a restart, unless the config now gives it other rules. */
  suspect(config: ChainConfig): SuspectBlock | undefined {
    const suspect = this.#suspect
    return suspect && suspect.rules === this.#nameOfRules(config, suspect) ? suspect : undefined
  }

  /**
   * Records that the node differs from the rules. Any `--trust-rules-at` accepts a difference that is seen
   * before the first block under trusted rules, because the operator cannot have meant another node.
   */
  differs(difference: NodeDifference): void {
    if (this.#differences.some(({ reason }) => reason === difference.reason)) return
    this.#addDifference(this.#proven === undefined ? { ...difference, number: 0 } : difference)
  }

  /** Returns those of the recorded differences with these reasons that the operator has not accepted. */
  openDifferences(reasons: readonly string[]): NodeDifference[] {
    const accepted = this.#declared()?.number ?? -1
    return reasons.flatMap((reason) =>
      this.#differences.filter((one) => one.reason === reason && one.number > accepted),
    )
  }

  /** Returns whether the chain has reached the block of `--trust-rules-at`. */
  isDeclared(): boolean {
    return this.#hasReachedTrusted
  }

  /** Returns the unknown forks that the chain has reached. They count even if the node no longer names them. */
  reachedForks(): ScheduledFork[] {
    return [...this.#doubted.values()].flatMap(({ key, at, isReached }) => (isReached ? { key, at } : []))
  }

  /** Returns the record that this master publishes in its heartbeats. */
  record(config: ChainConfig): RulesRecord {
    const failed = this.#openFailure(config) ?? this.#failuresUnder(config)[0]
    return {
      ...(this.#proven && { proven: this.#proven }),
      ...(failed && { failed }),
      ...(this.#suspect && { suspect: this.#suspect }),
      ...(this.#differences.length > 0 && { differences: this.#differences }),
      doubted: this.reachedForks(),
      matched: this.#matched?.count ?? 0,
    }
  }

  /** Returns the block that `--trust-rules-at` names, once the chain has reached it. */
  #declared(): ChainPoint | undefined {
    const number = this.#trustedAt ?? -1
    // If the node has pruned that block, the setting covers no fork that activates by time.
    return this.#hasReachedTrusted ? { number, timestamp: this.#timestamps.get(number) ?? -1 } : undefined
  }

  /**
   * Returns whether a block has reached a known fork that came after `fork`. Minor forks do not count: those
   * that change only blob parameters (`bpo`), the limit on code size (`eip170`) or the fork id
   * (`mergeNetsplit`).
   */
  #isSuperseded(config: ChainConfig, fork: ScheduledFork, block: ChainPoint): boolean {
    // Express the fork as a point on the chain. A coordinate that is not known is Infinity, so that no known
    // fork counts as later by that coordinate.
    const activation = isTimeFork(fork)
      ? { number: Infinity, timestamp: Math.max(fork.at, this.#timestamps.get(0) ?? 0) }
      : { number: fork.at, timestamp: this.#timestamps.get(fork.at) ?? Infinity }

    return knownForksIn(config.json).some(
      (known) =>
        hasReached(block, known) &&
        !hasReached(activation, known) &&
        !/^(bpo\d|eip170|mergeNetsplit)/.test(known.key),
    )
  }

  /**
   * Returns whether a failure does not concern `block`, because a reorg has taken the chain back before its
   * likely cause. That is so if the failed block had reached an unknown fork that `block` has not, and
   * `block` is at most one higher than the last block that was proven under trusted rules.
   */
  #isBeforeCause({ unknownForks }: ChainConfig, block: ChainPoint, failure: FailedBlock): boolean {
    return (
      block.number <= (this.#proven?.number ?? -1) + 1 &&
      unknownForks.some((fork) => hasReached(failure, fork) && !hasReached(block, fork))
    )
  }

  /** Returns whether a block after the fork had been proven under trusted rules before the fork was first seen. */
  #isProvenHarmless(fork: ScheduledFork): boolean {
    if (this.#proven === undefined || this.#doubted.has(describeFork(fork))) return false
    return hasReached(this.#proven, fork)
  }

  /** Adds a fork to `#doubted`. A fork that has once been reached stays reached. */
  #doubt({ key, at }: ScheduledFork, { isReached }: { readonly isReached: boolean }): void {
    const name = describeFork({ key, at })
    if (this.#doubted.get(name)?.isReached) return
    this.#doubted.set(name, { key, at, isReached })

    if (this.#doubted.size > DOUBTED_FORKS_MAX)
      this.#doubted.delete(this.#doubted.keys().next().value as string)
  }

  /**
   * Adds a failure. Only the newest is kept for each combination of rules and `--trust-rules-at`, of which a
   * cluster has only a few.
   */
  #addFailure(failure: FailedBlock): void {
    const isAlike = ({ rules, trustedAt }: FailedBlock) =>
      rules === failure.rules && trustedAt === failure.trustedAt

    if (this.#failures.some((one) => isAlike(one) && one.number >= failure.number)) return
    this.#failures = [failure, ...this.#failures.filter((one) => !isAlike(one))]
      .sort((a, b) => b.number - a.number)
      .slice(0, DOUBTED_FORKS_MAX)
  }

  /** Adds a difference. Of two with the same reason, the one that was seen first is kept. */
  #addDifference(difference: NodeDifference): void {
    const isAlike = ({ reason }: NodeDifference): boolean => reason === difference.reason

    if (this.#differences.some((one) => isAlike(one) && one.number <= difference.number)) return
    this.#differences = [difference, ...this.#differences.filter((one) => !isAlike(one))]
      .sort((a, b) => b.number - a.number)
      .slice(0, DIFFERENCES_MAX)
  }

  #nameOfRules(config: ChainConfig, block: ChainPoint): string {
    if (this.#nearest?.of !== config) this.#nearest = { of: config, config: nearestConfig(config) }
    return nameOfRules(this.#nearest.config, block)
  }

  /** Lists the failures that happened under the same rules as `config` gives their blocks, newest first. */
  #failuresUnder(config: ChainConfig): FailedBlock[] {
    return this.#failures.filter((failure) => failure.rules === this.#nameOfRules(config, failure))
  }

  /**
   * Returns the newest failure that the operator has not accepted. To accept one, the operator must set
   * `--trust-rules-at` to its block or a later one, and to another value than it had at the time of the
   * failure.
   */
  #openFailure(config: ChainConfig): FailedBlock | undefined {
    return this.#failuresUnder(config).find(
      ({ number, trustedAt }) => number > (this.#declared()?.number ?? -1) || trustedAt === this.#trustedAt,
    )
  }
}

/**
 * Returns a name for a block's nearest rules, which changes when a release or a config gives the block other
 * rules.
 *
 * On Ethereum, the name consists of the fork and the blob parameters, so it does not matter whether a config
 * has the whole fork history. On other chains, several forks share one EVM, so the name includes the last
 * activation block and time.
 */
function nameOfRules(config: ChainConfig, { number, timestamp }: ChainPoint): string {
  const lastBlock = config.schedule.blocks.findLast((at) => at <= number) ?? 0
  const lastTime = config.schedule.times.findLast(({ at }) => at <= timestamp)?.at ?? 0

  try {
    const { fork, blob } = config.rulesAt(number, timestamp)
    if (!isEthereumConfig(config.json)) return `${fork} ${lastBlock} ${lastTime}`
    return blob === undefined ? fork : `${fork} ${blob.target} ${blob.max} ${blob.baseFeeUpdateFraction}`
  } catch (error) {
    if (faultCode(error) !== 'chain/unknown-fork') throw error
    return 'none'
  }
}
