/**
 * P6, no collective stall: operators never have permission to stall two clients at once, and every
 * maintenance ends. The check only uses the permissions that operators received and their actions, not the
 * feed's leases.
 */
import { createReadBack } from '#master/feed/read-back.ts'
import type { FeedWatch } from '#sim/cluster/feed-watch.ts'
import type { World } from '#sim/world/world.ts'

export interface MaintenanceWatch {
  /** An operator received permission to stall the client. */
  began(master: string): void
  /** The operator's work is done, and the client no longer stalls. */
  worked(master: string): void
  /** The lease was returned. */
  ended(master: string): void
  /** Number of finished maintenances. */
  count(): number
  /**
   * Describes a maintenance that is still open, for an operator or on the feed. Undefined if there is none.
   */
  left(): string | undefined
}

export function createMaintenanceWatch(world: World, feed: FeedWatch): MaintenanceWatch {
  const stalled = new Set<string>()
  const open = new Set<string>()
  let count = 0
  return {
    began(master) {
      world.trace.line('operator', `may stall the client of ${master}`)
      for (const other of stalled)
        world.violate('P6', `the clients of ${other} and of ${master} may be stalled at once`)
      stalled.add(master)
      open.add(master)
    },
    worked(master) {
      world.trace.line('operator', `is done with the client of ${master}`)
      stalled.delete(master)
    },
    ended(master) {
      open.delete(master)
      count++
    },
    count: () => count,
    left() {
      if (open.size > 0) return `the client of ${[...open].join(', ')} is under maintenance`
      const reader = createReadBack('reader', NOT_RANDOM, { onAlarm() {}, onLease() {} })
      for (const record of feed.records()) reader.take(record)
      const [lease] = reader.leases.open()
      return lease && `a lease of ${lease.holder} is open on the feed`
    },
  }
}

/** The reader needs no real randomness, because it publishes nothing. */
const NOT_RANDOM = { bytes: (length: number) => new Uint8Array(length), unit: () => 0.5 }
