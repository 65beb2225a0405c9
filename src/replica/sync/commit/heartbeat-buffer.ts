/**
 * Buffers the masters' heartbeats while a store that is far behind applies blocks in batches. Heartbeats
 * announce hard forks, and so update the store's fork schedule. A heartbeat proves that a fork has activated
 * only if the head that it reports is known to be canonical, so it waits until the preceding blocks are in
 * the batch.
 *
 * A change to the schedule is committed separately, before the head moves. A reader that sees the new head
 * therefore also sees the rules for that head, even after a kill.
 */
import type { Heartbeat } from '#cluster/feed/records/records.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'
import type { IncomingBlocks, ForkTracker } from './fork-schedule.ts'

/**
 * Heartbeats continue while a chain is stalled, so the buffer is flushed at this size without waiting for a
 * block.
 */
const HEARTBEATS_MAX = 4_096

export interface HeartbeatBuffer {
  add(by: string, heartbeat: Heartbeat): void
  /** Commits the fork schedules of the buffered heartbeats. */
  flush(): void
}

/** Creates a buffer whose heartbeats `forks` checks against `incoming`, the blocks that are being applied. */
export function createHeartbeatBuffer(
  incoming: IncomingBlocks,
  deps: {
    readonly store: Store
    readonly sharedStatus: SharedStatus
    readonly forks?: ForkTracker | undefined
  },
): HeartbeatBuffer {
  const { store, sharedStatus, forks } = deps
  const buffered: { readonly by: string; readonly heartbeat: Heartbeat }[] = []

  const commit = (change: (writer: StoreWriter) => void): boolean => {
    // Announce the commit's sequence number first. Other threads compare it with that of their view of the
    // store, and renew the view if the two differ.
    sharedStatus.setSequence(withView(store, ({ sequence }) => sequence + 1))
    store.commit(change)
    return true
  }

  const flush = (): void => {
    for (const { by, heartbeat } of buffered.splice(0)) forks?.onHeartbeat(by, heartbeat, commit, incoming)
  }

  return {
    flush,
    add(by, heartbeat) {
      buffered.push({ by, heartbeat })
      if (buffered.length === HEARTBEATS_MAX) flush()
    },
  }
}
