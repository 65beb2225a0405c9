/**
 * Tracks the hard forks that masters announce in their heartbeats, so that a replica has the rules of a fork
 * that was scheduled after its feed started.
 *
 * A fork counts while a live master announces it. It becomes permanent once that master's execution client
 * has activated it on the cluster's chain. A client that missed a fork's cancellation is on another chain by
 * then.
 */
import { configText, describeFork } from '#chain/fork/later-forks.ts'
import { type ChainConfig, hasReached, type ScheduledFork } from '#chain/fork/rules.ts'
import type { Conditions } from '#telemetry/conditions.ts'
import type { ReplicaCondition } from '#replica/sync/metrics.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { inSnapshot, type Store, type StoreWriter } from '#store/store.ts'
import { storedConfig } from '#store/stored-config.ts'
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Heartbeat } from '#feed/records/records.ts'

/** A master counts as down once the others have sent more than this many heartbeats since its last one. */
export const MISSED_HEARTBEATS_MAX = 600
const FORKS_MAX = 1_024

export type IncomingBlocks = ReadonlyMap<BlockHash, { readonly number: number; readonly timestamp: number }>

export interface ForkTracker {
  /**
   * Updates the schedule from a heartbeat of the master `by`.
   * @param commit returns false if nothing can be written now; the next heartbeat tries again
   * @param incoming canonical blocks that are not in the store yet
   */
  onHeartbeat(
    by: string,
    heartbeat: Pick<Heartbeat, 'head' | 'forks'>,
    commit: (change: (writer: StoreWriter) => void) => boolean,
    incoming?: IncomingBlocks,
  ): void
  /** Sets the `fork/*` conditions for the store's head. */
  updateConditions(): void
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
  const lastSeenAt = new Map<string, number>()
  /** True if the block, by default the head, is on the store's chain and has reached the fork. */
  const isReached = (fork: ScheduledFork, block?: BlockRef): boolean =>
    inSnapshot(store, (snapshot) => {
      const { number, hash } = block ?? snapshot.heads.head
      const header = number <= snapshot.heads.head.number ? snapshot.header(number) : undefined
      return header?.hash === hash && hasReached(header, fork)
    })
  const set = (code: ReplicaCondition, fork: ScheduledFork | undefined): void =>
    conditions.set(code, fork !== undefined, fork && { fork: describeFork(fork) })
  return {
    onHeartbeat(by, { head, forks: announced = [] }, commit, incoming) {
      lastSeenAt.set(by, ++heartbeats)
      const block = incoming?.get(head.hash)
      const own = announced.map((fork) => ({ ...fork, by }))
      const isDown = (master: string): boolean =>
        heartbeats - (lastSeenAt.get(master) ?? 0) > MISSED_HEARTBEATS_MAX
      const {
        old = [],
        others = [],
        passed = [],
      } = Object.groupBy(forks, (fork) =>
        fork.by === '' ? 'passed' : fork.by === by || isDown(fork.by) ? 'old' : 'others',
      )
      const confirmed = announced
        .filter((fork) => !passed.some(({ key, at }) => key === fork.key && at === fork.at))
        .filter((fork) => (block === undefined ? isReached(fork, head) : hasReached(block, fork)))
        .map(({ isRejected: _, ...fork }) => ({ ...fork, by: '' }))
      if (confirmed.length === 0 && configText(old) === configText(own)) return
      const next = [...others, ...own, ...passed, ...confirmed].slice(-FORKS_MAX)
      if (!commit((writer) => writer.setForks(next))) return
      forks = next
      sharedStatus.incrementForksRevision()
    },
    updateConditions() {
      const unknown = (forks.length > 0 ? config : genesisConfig)?.unknownForks ?? []
      const [stopped, passed] = [
        forks.find((fork) => fork.isRejected && !isReached(fork)),
        unknown.find((fork) => isReached(fork)),
      ]
      set('fork/ahead', stopped || passed ? undefined : unknown[0])
      set('fork/stopped', stopped)
      set('fork/passed', passed)
    },
  }
}
