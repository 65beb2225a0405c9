/**
 * Brings the beats of a catch-up to the told forks. A beat shows that a fork is passed only if its head is known
 * to be on the chain. So beats wait until the blocks before them are taken.
 *
 * A change of the forks is a commit of its own, before the head moves. A reader that sees the new head
 * therefore has its rules, also after a kill.
 */
import type { Beat } from '#feed/records/records.ts'
import type { Board } from '#store/progress/shared-status.ts'
import { inSnapshot, type Store, type StoreWriter } from '#store/store.ts'
import type { ComingBlocks, ToldForks } from './told-forks.ts'

/** Beats go on while a chain stands still. More than these do not wait for a block. */
const BEATS_MAX = 4_096

export interface WaitingBeats {
  add(by: string, beat: Beat): void
  /** Commits what the waiting beats say about forks. */
  hear(): void
}

export function createWaitingBeats(
  coming: ComingBlocks,
  parts: { readonly store: Store; readonly board: Board; readonly forks?: ToldForks | undefined },
): WaitingBeats {
  const { store, board, forks } = parts
  const waiting: { readonly by: string; readonly beat: Beat }[] = []
  const commit = (change: (writer: StoreWriter) => void): boolean => {
    board.setSequence(inSnapshot(store, ({ sequence }) => sequence + 1))
    store.commit(change)
    return true
  }
  const hear = (): void => {
    for (const { by, beat } of waiting.splice(0)) forks?.hear(by, beat, commit, coming)
  }
  return {
    hear,
    add(by, beat) {
      if (waiting.push({ by, beat }) === BEATS_MAX) hear()
    },
  }
}
