/**
 * Tracks the hard forks that masters announce in their heartbeats, so that a replica has the rules of a fork
 * that was scheduled after its feed started.
 *
 * A fork counts while a live master announces it. It becomes permanent once that master's node
 * has activated it on the cluster's chain, unless the master does not know it or must be told to trust it. If the masters' schedules differ from some time on, calls at later
 * timestamps are forwarded, until the chain decides: a master whose node has followed the cluster's chain
 * past that time overrules one whose node has not.
 */
import { firstDifference, mismatchFrom } from '#ethereum/chain/fork/announced-forks.ts'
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
const FORKS_MAX = 1_024
/** The `by` of the mismatch that a replica stores while the masters' schedules differ. */
const ALL_MASTERS = '*'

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

interface Master {
  readonly forks: readonly StoredFork[]
  /** The count of heartbeats at its last one. */
  seenAt: number
  /** The timestamp of the last head of its node that was on the cluster's chain, since it announces `forks`. */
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
  let forks = store.forks()
  let heartbeats = 0
  let passed = forks.filter(({ by }) => by === '')
  const masters = new Map<string, Master>()
  for (const [by, own] of Map.groupBy(forks, (fork) => fork.by))
    if (by !== '' && by !== ALL_MASTERS) masters.set(by, { forks: own, seenAt: 0, followedTo: -1 })
  /** Stands for what holds without any announcement. */
  const nobody: Master = { forks: [], seenAt: 0, followedTo: -1 }
  const configOf = (master: Master): ChainConfig =>
    (master.config ??= withForks(genesisConfig ?? initialConfig(store.identity()), [
      ...master.forks,
      ...passed,
    ]))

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

  /** Returns the timestamps from which a master denies a fork that the cluster's chain has passed. */
  const denials = (master: Master): number[] => {
    const isDenied = ({ key, at }: ScheduledFork): boolean =>
      key !== UNNAMED_FORK_KEYS.blobs &&
      at <= master.followedTo &&
      master.forks.some((fork) => fork.key === key && fork.at > master.followedTo)
    const times = passed.filter((fork) => isTimeFork(fork) && isDenied(fork)).map(({ at }) => at)
    // An outdated node cannot cancel a fork on a chain that it does not follow.
    const at = firstDifference(configOf(master), configOf(nobody))
    const isFork = configOf(nobody).schedule.times.some((fork) => fork.at === at)
    return at !== undefined && isFork && master.followedTo < at && isReached(mismatchFrom(at))
      ? [...times, at]
      : times
  }

  /** Returns the announcements that count, followed by a mismatch if they conflict. */
  const announcements = (): StoredFork[] => {
    const live = [...masters.values()]
    const pairs = live.flatMap((one) =>
      live.flatMap((other) => {
        const at = one === other ? undefined : firstDifference(configOf(one), configOf(other))
        return at === undefined ? [] : { one, other, at }
      }),
    )
    const isOverruled = (master: Master): boolean =>
      pairs.some(({ one, other, at }) => one === master && one.followedTo < at && other.followedTo >= at)
    const counted = live.filter((master) => !isOverruled(master))
    const own = counted.flatMap((master) => master.forks)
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

  const set = (code: ReplicaCondition, fork: ScheduledFork | undefined): void =>
    conditions.set(code, fork !== undefined, fork && { fork: describeFork(fork) })
  return {
    onHeartbeat(by, { head, forks: announced = [], stoppedAt }, commit, incoming) {
      const master = record(by, announced)
      master.stoppedAt = stoppedAt
      const isAnyAnnounced = [...masters.values()].some((one) => one.forks.length > 0)
      if (!isAnyAnnounced && forks.length === passed.length && forks.every((fork) => fork.by === '')) return
      const block = incoming?.get(head.hash) ?? headerOf(head)
      if (block !== undefined) master.followedTo = block.timestamp
      const confirmed = announced
        .filter(({ key, isTrusted }) => key !== MISMATCH_KEY && key !== CONFIG_KEY && isTrusted === undefined)
        .filter((fork) => block !== undefined && hasReached(block, fork))
        .filter((fork) => !passed.some(({ key, at }) => key === fork.key && at === fork.at))
        .map((fork) => ({ ...fork, by: '' }))
      if (confirmed.length > 0) {
        passed = [...passed, ...confirmed].slice(-FORKS_MAX)
        for (const one of [nobody, ...masters.values()]) one.config = undefined
      }
      const next = [...announcements(), ...passed].slice(-FORKS_MAX)
      if (configText(next) === configText(forks) || !commit((writer) => writer.setForks(next))) return
      forks = next
      sharedStatus.incrementForksRevision()
    },
    updateConditions() {
      const isKnown = genesisConfig !== undefined || store.identity()?.chainConfig !== undefined
      const all = isKnown ? config.unknownForks : []
      const unknown = all.filter(({ key }) => key !== MISMATCH_KEY)
      const isDoubted = (fork: ScheduledFork): boolean =>
        forks.some((one) => one.isTrusted === false && describeFork(one) === describeFork(fork))
      const reached = all.filter(isReached)
      const hasNoRules =
        (isKnown && config.noRules !== undefined) ||
        isHeadWithoutRules() ||
        reached.some((fork) => fork.key === MISMATCH_KEY || isDoubted(fork))
      const conflict = forks.find((fork) => fork.by === ALL_MASTERS && !isReached(fork))
      // Another master may have published that block.
      const stopped = [...masters].find(
        ([, { stoppedAt }]) => stoppedAt !== undefined && stoppedAt > (headerOf()?.number ?? 0),
      )
      set(
        'fork/ahead',
        unknown.find((fork) => !reached.includes(fork)),
      )
      conditions.set(
        'fork/stopped',
        stopped !== undefined,
        stopped && { master: stopped[0], block: stopped[1].stoppedAt ?? 0 },
      )
      conditions.set('fork/no-rules', hasNoRules)
      // Before the first heartbeat, nothing shows that the masters know more.
      set('fork/passed', hasNoRules || (heartbeats === 0 && forks.length === 0) ? undefined : reached[0])
      conditions.set('fork/schedules-differ', conflict !== undefined, conflict && { timestamp: conflict.at })
    },
  }
}
