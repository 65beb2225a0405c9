/**
 * Tracks the hard forks that masters announce in their heartbeats, so that a replica has the rules of a fork
 * that was scheduled after its feed started.
 *
 * A fork counts while a live master announces it. It becomes *permanent* once that master's node has
 * activated it on the cluster's chain, unless the master announces it as unknown or untested.
 *
 * If the masters' schedules differ from some time on, the replica stores a *mismatch* at that time. This
 * entry acts like an unknown fork, so calls at later timestamps are forwarded. A master can announce a
 * mismatch too, if its node may have other rules than replicas. The chain settles the conflict: a master
 * whose node has followed the cluster's chain past that time overrules one whose node has not.
 */
import { firstDifference, mismatchFrom } from '#ethereum/chain/fork/announced-forks.ts'
import { endsRules } from '#ethereum/chain/fork/fork-schedule.ts'
import { configText, UNNAMED_FORK_KEYS, withForks } from '#ethereum/chain/fork/later-forks.ts'
import {
  type ChainConfig,
  CONFIG_KEY,
  describeFork,
  hasReached,
  isTimeFork,
  MISMATCH_KEY,
  type ScheduledFork,
} from '#ethereum/chain/fork/rules.ts'
import type { Conditions } from '#base/telemetry/conditions.ts'
import type { ReplicaCondition } from '#replica/sync/metrics.ts'
import type { StoredFork } from '#store/identity.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'
import { initialConfig, storedConfig } from '#store/stored-config.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Heartbeat } from '#cluster/feed/records/records.ts'

/** A master counts as down once the others have sent more than this many heartbeats since its last one. */
export const MISSED_HEARTBEATS_MAX = 600
/** The most forks that are stored. The oldest entries are dropped. */
const FORKS_MAX = 1_024
/**
 * Each stored fork names the master that announced it in `by`. This is the `by` of the mismatch that a
 * replica stores while the masters' schedules differ.
 */
const ALL_MASTERS = '*'
/** The `by` of a fork that has become permanent, and so no longer depends on any master. */
const PERMANENT = ''

/** Canonical blocks that are about to be stored, by hash. */
export type IncomingBlocks = ReadonlyMap<BlockHash, { readonly number: number; readonly timestamp: number }>

export interface ForkTracker {
  /**
   * Updates the schedule from a heartbeat of the master `by`.
   * @param commit returns false if nothing can be written now; the next heartbeat tries again
   * @param incoming canonical blocks that are not in the store yet
   */
  onHeartbeat(
    by: string,
    heartbeat: Pick<Heartbeat, 'head' | 'forks' | 'stoppedAt'>,
    commit: (change: (writer: StoreWriter) => void) => boolean,
    incoming?: IncomingBlocks,
  ): void
  /** Sets the `fork/*` conditions for the store's head. */
  updateConditions(): void
}

/** What is known about one master. */
interface Master {
  readonly forks: readonly StoredFork[]
  /** The number of heartbeats from all masters when its last one arrived. */
  seenAt: number
  /**
   * The timestamp of its node's last head that was on the cluster's chain. It is -1 at first, and again
   * whenever its `forks` change.
   */
  followedTo: number
  /** The number of the block that it cannot prove, if any. */
  stoppedAt?: number | undefined
  /** The config according to this master, once it has been needed. */
  config?: ChainConfig | undefined
}

/**
 * Creates the tracker from the forks in the store.
 * @param genesisConfig the chain config from the genesis file
 */
export function createForkTracker(
  genesisConfig: ChainConfig | undefined,
  {
    store,
    sharedStatus,
    conditions,
  }: {
    readonly store: Store
    readonly sharedStatus: SharedStatus
    readonly conditions: Conditions<ReplicaCondition>
  },
): ForkTracker {
  const config = storedConfig(genesisConfig, () => store, sharedStatus)
  /** The forks in the store: those that count, followed by the permanent ones. */
  let forks = store.forks()
  /** The permanent forks. */
  let passed = forks.filter(({ by }) => by === PERMANENT)
  let heartbeats = 0

  const masters = new Map<string, Master>()
  for (const [by, own] of Map.groupBy(forks, (fork) => fork.by))
    if (by !== PERMANENT && by !== ALL_MASTERS) masters.set(by, { forks: own, seenAt: 0, followedTo: -1 })

  /** An imaginary master that announces nothing. Its config has only the initial and the permanent forks. */
  const baseline: Master = { forks: [], seenAt: 0, followedTo: -1 }

  /** Returns the chain config with a master's forks and the permanent ones. */
  const configOf = (master: Master): ChainConfig => {
    master.config ??= withForks(genesisConfig ?? initialConfig(store.identity()), [
      ...master.forks,
      ...passed,
    ])
    return master.config
  }

  /** Returns the header of a block, by default the head, if it is on the store's chain. */
  const headerOf = (block?: BlockRef) =>
    withView(store, (storeView) => {
      const { number, hash } = block ?? storeView.heads.head
      const header = number <= storeView.heads.head.number ? storeView.header(number) : undefined
      return header?.hash === hash ? header : undefined
    })

  const isReached = (fork: ScheduledFork): boolean => {
    const head = headerOf()
    return head !== undefined && hasReached(head, fork)
  }

  const isHeadWithoutRules = (): boolean =>
    withView(store, (storeView) => storeView.isWithoutRules(storeView.heads.head.number))

  /**
   * Returns the timestamps of the forks that the cluster's chain has passed, but that a master's schedule
   * denies. Each is a reason for a mismatch from that time on.
   */
  const denials = (master: Master): number[] => {
    // Find the permanent forks that the master schedules for later, although its node has followed the chain
    // past their time. Skip unnamed changes of the blob parameters: they all share one key, so a later entry
    // may be another fork.
    const isDenied = ({ key, at }: ScheduledFork): boolean =>
      key !== UNNAMED_FORK_KEYS.blobs &&
      at <= master.followedTo &&
      master.forks.some((fork) => fork.key === key && fork.at > master.followedTo)
    const times = passed.filter((fork) => isTimeFork(fork) && isDenied(fork)).map(({ at }) => at)

    // Also add the first time at which the master's schedule differs from the initial and permanent forks, if
    // one of those forks activates then, the chain has reached it, and the master's node has not. Such a node
    // is probably outdated, so its schedule must not cancel the fork.
    const at = firstDifference(configOf(master), configOf(baseline))
    const isFork = configOf(baseline).schedule.times.some((fork) => fork.at === at)
    const isOutdated = at !== undefined && isFork && master.followedTo < at && isReached(mismatchFrom(at))
    return isOutdated ? [...times, at] : times
  }

  /**
   * Returns the forks of all masters that are not overruled, followed by a mismatch if their schedules
   * conflict.
   */
  const announcements = (): StoredFork[] => {
    // Find each pair of masters whose schedules differ, and the timestamp from which they do.
    const live = [...masters.values()]
    const pairs = live.flatMap((one) =>
      live.flatMap((other) => {
        const at = one === other ? undefined : firstDifference(configOf(one), configOf(other))
        return at === undefined ? [] : { one, other, at }
      }),
    )

    // Leave out a master if its node has not followed the chain to that timestamp, but the other master's
    // node has.
    const isOverruled = (master: Master): boolean =>
      pairs.some(({ one, other, at }) => one === master && one.followedTo < at && other.followedTo >= at)
    const counted = live.filter((master) => !isOverruled(master))
    const own = counted.flatMap((master) => master.forks)

    // Add a mismatch from the earliest remaining conflict on, unless a master announces one that is as early.
    const conflicts = pairs.filter(({ one, other }) => counted.includes(one) && counted.includes(other))
    const from = Math.min(...conflicts.map(({ at }) => at), ...counted.flatMap(denials))
    const isCovered = own.some(({ key, at }) => key === MISMATCH_KEY && at <= from)
    return Number.isFinite(from) && !isCovered ? [...own, { ...mismatchFrom(from), by: ALL_MASTERS }] : own
  }

  /** Records a heartbeat. A master whose forks have changed moves to the end, because later entries win. */
  const record = (by: string, announced: readonly ScheduledFork[]): Master => {
    const own = announced.map((fork) => ({ ...fork, by }))
    const known = masters.get(by)
    const isSame = known !== undefined && configText(known.forks) === configText(own)
    const master = isSame ? known : { forks: own, seenAt: 0, followedTo: -1 }

    if (!isSame) masters.delete(by)
    masters.set(by, master)
    master.seenAt = ++heartbeats

    for (const [id, { seenAt }] of masters)
      if (heartbeats - seenAt > MISSED_HEARTBEATS_MAX) masters.delete(id)
    return master
  }

  /**
   * Makes permanent the announced forks that a canonical block has reached. It skips the entries that stand
   * for a mismatch or for a whole config, and the unknown or untested forks, which are those that have an
   * `isTrusted` field.
   */
  const confirmForks = (
    announced: readonly ScheduledFork[],
    block: { number: number; timestamp: number },
  ): void => {
    const confirmed = announced
      .filter(({ key, isTrusted }) => key !== MISMATCH_KEY && key !== CONFIG_KEY && isTrusted === undefined)
      .filter((fork) => hasReached(block, fork))
      .filter((fork) => !passed.some(({ key, at }) => key === fork.key && at === fork.at))
      .map((fork) => ({ ...fork, by: PERMANENT }))
    if (confirmed.length === 0) return

    passed = [...passed, ...confirmed].slice(-FORKS_MAX)
    for (const one of [baseline, ...masters.values()]) one.config = undefined
  }

  /** Activates a condition for a fork, or clears it if there is none. */
  const setCondition = (code: ReplicaCondition, fork: ScheduledFork | undefined): void =>
    conditions.set(code, fork !== undefined, fork && { fork: describeFork(fork) })

  return {
    onHeartbeat(by, { head, forks: announced = [], stoppedAt }, commit, incoming) {
      const master = record(by, announced)
      master.stoppedAt = stoppedAt

      // Nothing can change if no master announces a fork, and the store has only the permanent ones.
      const isAnyAnnounced = [...masters.values()].some((one) => one.forks.length > 0)
      const storesOnlyPermanent =
        forks.length === passed.length && forks.every((fork) => fork.by === PERMANENT)
      if (!isAnyAnnounced && storesOnlyPermanent) return

      // The master's head is evidence only if it is on the cluster's chain.
      const block = incoming?.get(head.hash) ?? headerOf(head)
      if (block !== undefined) {
        master.followedTo = block.timestamp
        confirmForks(announced, block)
      }

      const next = [...announcements(), ...passed].slice(-FORKS_MAX)
      if (configText(next) === configText(forks)) return
      if (!commit((writer) => writer.setForks(next))) return
      forks = next
      sharedStatus.incrementForksRevision()
    },

    updateConditions() {
      // List the forks whose rules this release lacks. A mismatch acts as such a fork.
      const hasConfig = genesisConfig !== undefined || store.identity()?.chainConfig !== undefined
      const all = hasConfig ? config.unknownForks : []
      const unknown = all.filter(({ key }) => key !== MISMATCH_KEY)
      const reached = all.filter(isReached)

      // Replicas have no rules if the chain's config has none, if the head's master had none, or if the chain
      // has passed a mismatch or a fork after which a master does not trust the nearest rules.
      const isUntrusted = (fork: ScheduledFork): boolean =>
        forks.some((one) => one.isTrusted === false && describeFork(one) === describeFork(fork))
      const hasNoRules =
        (hasConfig && config.noRules !== undefined) ||
        isHeadWithoutRules() ||
        reached.some((fork) => fork.key === MISMATCH_KEY || isUntrusted(fork))
      const conflict = forks.find((fork) => fork.by === ALL_MASTERS && !isReached(fork))

      // Ignore a master that has stopped at or below the head, because another master has published that block.
      const stopped = [...masters].find(
        ([, { stoppedAt }]) => stoppedAt !== undefined && stoppedAt > (headerOf()?.number ?? 0),
      )

      // Report no further fork once the chain's rules have ended, because no upgrade would bring rules for it. The
      // masters report it if it ends portable calls.
      const haveRulesEnded = reached.some((fork) => endsRules(fork, config.json))
      setCondition('fork/ahead', haveRulesEnded ? undefined : unknown.find((fork) => !reached.includes(fork)))
      conditions.set(
        'fork/stopped',
        stopped !== undefined,
        stopped && { master: stopped[0], block: stopped[1].stoppedAt ?? 0 },
      )
      conditions.set('fork/no-rules', hasNoRules)

      // `fork/passed` means that the masters have rules which this replica lacks. So do not set it before a
      // heartbeat or a stored fork shows which rules they have.
      const hasNoReport = heartbeats === 0 && forks.length === 0
      setCondition('fork/passed', hasNoRules || hasNoReport ? undefined : reached[0])
      conditions.set('fork/schedules-differ', conflict !== undefined, conflict && { timestamp: conflict.at })
    },
  }
}
