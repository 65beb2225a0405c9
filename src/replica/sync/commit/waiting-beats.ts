/**
 * Buffers heartbeats during catch-up before they update the fork schedule. A heartbeat proves that a fork has
 * activated only if its head is known to be canonical, so it waits until the preceding blocks are in the
 * batch.
 *
 * A change to the schedule is committed separately, before the head moves. A reader that sees the new head
 * therefore has its rules, even after a kill.
 */
import type { Beat } from '#feed/records/records.ts'
import type { Board } from '#store/progress/shared-status.ts'
import { inSnapshot, type Store, type StoreWriter } from '#store/store.ts'
import type { ComingBlocks, ToldForks } from './told-forks.ts'

/**
 * Heartbeats continue while a chain is stalled, so the buffer is flushed at this size without waiting for a
 * block.
 */
const BEATS_MAX = 4_096

export interface WaitingBeats {
  add(by: string, beat: Beat): void
  /** Commits the fork schedules of the buffered heartbeats. */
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
