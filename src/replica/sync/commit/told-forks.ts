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
import type { Board } from '#store/progress/shared-status.ts'
import { inSnapshot, type Store, type StoreWriter } from '#store/store.ts'
import { storedConfig } from '#store/stored-config.ts'
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Beat } from '#feed/records/records.ts'

/** A master counts as down once the others have sent more than this many heartbeats since its last one. */
export const MISSED_BEATS_MAX = 600
const FORKS_MAX = 1_024

export type ComingBlocks = ReadonlyMap<BlockHash, { readonly number: number; readonly timestamp: number }>

export interface ToldForks {
  /**
   * Updates the schedule from a heartbeat of the master `by`.
   * @param commit returns false if nothing can be written now; the next heartbeat tries again
   * @param incoming canonical blocks that are not in the store yet
   */
  hear(
    by: string,
    beat: Pick<Beat, 'head' | 'forks'>,
    commit: (change: (writer: StoreWriter) => void) => boolean,
    coming?: ComingBlocks,
  ): void
  /** Sets the `fork/*` conditions for the store's head. */
  tell(): void
}

/**
 * Creates the tracker from the forks in the store.
 * @param genesisConfig the chain config from the genesis file
 */
export function createToldForks(
  given: ChainConfig | undefined,
  {
    store,
    board,
    conditions,
  }: { readonly store: Store; readonly board: Board; readonly conditions: Conditions<ReplicaCondition> },
): ToldForks {
  const config = storedConfig(given, () => store, board)
  let forks = store.forks()
  let beats = 0
  const heardAt = new Map<string, number>()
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
    hear(by, { head, forks: told = [] }, commit, coming) {
      heardAt.set(by, ++beats)
      const block = coming?.get(head.hash)
      const own = told.map((fork) => ({ ...fork, by }))
      const isGone = (master: string): boolean => beats - (heardAt.get(master) ?? 0) > MISSED_BEATS_MAX
      const {
        old = [],
        others = [],
        passed = [],
      } = Object.groupBy(forks, (fork) =>
        fork.by === '' ? 'passed' : fork.by === by || isGone(fork.by) ? 'old' : 'others',
      )
      const confirmed = told
        .filter((fork) => !passed.some(({ key, at }) => key === fork.key && at === fork.at))
        .filter((fork) => (block === undefined ? isReached(fork, head) : hasReached(block, fork)))
        .map(({ isRefused: _, ...fork }) => ({ ...fork, by: '' }))
      if (confirmed.length === 0 && configText(old) === configText(own)) return
      const next = [...others, ...own, ...passed, ...confirmed].slice(-FORKS_MAX)
      if (!commit((writer) => writer.setForks(next))) return
      forks = next
      board.raiseForksRevision()
    },
    tell() {
      const unknown = (forks.length > 0 ? config : given)?.unknownForks ?? []
      const [stopped, passed] = [
        forks.find((fork) => fork.isRefused && !isReached(fork)),
        unknown.find((fork) => isReached(fork)),
      ]
      set('fork/ahead', stopped || passed ? undefined : unknown[0])
      set('fork/stopped', stopped)
      set('fork/passed', passed)
    },
  }
}
