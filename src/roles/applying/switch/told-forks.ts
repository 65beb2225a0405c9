/**
 * Keeps the forks that masters tell in their beats, so that a replica has the rules of a fork that was scheduled after its
 * feed began. A fork that is ahead counts while a living master tells it. A fork that the head has reached stays.
 */
import { configText, describeFork } from '#chain/fork/later-forks.ts'
import { type ChainConfig, hasReached, type ScheduledFork, type ToldFork } from '#chain/fork/rules.ts'
import type { Conditions } from '#ports/conditions.ts'
import type { ReplicaCondition } from '#roles/applying/metrics.ts'
import type { StoredFork } from '#state/identity.ts'
import type { Board } from '#state/progress/board.ts'
import { inSnapshot, type Store, type StoreWriter } from '#state/store.ts'
import { storedConfig } from '#state/stored-config.ts'

/** A master that has missed so many beats of the others is gone. */
export const MISSED_BEATS_MAX = 600
const FORKS_MAX = 1_024

export interface ToldForks {
  /** Takes a beat. @param commit returns false where nothing can be written now; the next beat tries again */
  hear(
    by: string,
    told: readonly ToldFork[],
    commit: (change: (writer: StoreWriter) => void) => boolean,
  ): void
  /** Sets the conditions for the store's head. */
  tell(): void
}

/** @param given the config of the genesis file */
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
  const isReached = (fork: ScheduledFork): boolean => {
    const head = inSnapshot(store, (snapshot) => snapshot.header(snapshot.heads.head.number))
    return head !== undefined && hasReached(head, fork)
  }
  const set = (code: ReplicaCondition, fork: ScheduledFork | undefined): void =>
    conditions.set(code, fork !== undefined, fork && { fork: describeFork(fork) })
  return {
    hear(by, told, commit) {
      heardAt.set(by, ++beats)
      const own = told.map((fork) => ({ ...fork, by }))
      const old = forks.filter(
        (fork) =>
          fork.by === by || (fork.by !== '' && beats - (heardAt.get(fork.by) ?? 0) > MISSED_BEATS_MAX),
      )
      if (configText(old) === configText(own)) return
      const next = replaced(forks, { old, own }, isReached)
      if (!commit((writer) => writer.setForks(next))) return
      forks = next
      board.raiseForksRevision()
    },
    tell() {
      const unknown = (forks.length > 0 ? config : given)?.unknownForks ?? []
      const [stopped, passed] = [
        forks.find((fork) => fork.isRefused && !isReached(fork)),
        unknown.find(isReached),
      ]
      set('fork/ahead', stopped || passed ? undefined : unknown[0])
      set('fork/stopped', stopped)
      set('fork/passed', passed)
    },
  }
}

function replaced(
  forks: readonly StoredFork[],
  { old, own }: Record<'old' | 'own', readonly StoredFork[]>,
  isReached: (fork: ScheduledFork) => boolean,
): StoredFork[] {
  const living = [...forks.filter((fork) => !old.includes(fork)), ...own]
  const passed = old.filter(
    (fork) => !living.some(({ key, at }) => key === fork.key && at === fork.at) && isReached(fork),
  )
  return [...passed.map(({ isRefused: _, ...fork }) => ({ ...fork, by: '' })), ...living].slice(-FORKS_MAX)
}
