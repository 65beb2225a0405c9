/**
 * Checker for P6 (no collective stall): operators never hold permission to stall two nodes at
 * once, and every maintenance window ends. Mutual exclusion is checked only from the permissions that
 * operators received and from their actions, not from the leases on the feed.
 */
import { ReadBack } from '#master/feed/read-back.ts'
import type { FeedMonitor } from '#sim/cluster/feed-monitor.ts'
import type { World } from '#sim/world/world.ts'

export interface MaintenanceMonitor {
  /** Records that an operator received permission to stall the master's node. */
  onGranted(master: string): void
  /** Records that the operator has finished and the node is running again. */
  onWorkDone(master: string): void
  /** Records that the lease was released. */
  onReleased(master: string): void
  /** Returns the number of completed maintenance windows. */
  count(): number
  /**
   * Describes a maintenance window that an operator or the feed still has open. Returns undefined if there is
   * none.
   */
  pendingWork(): string | undefined
}

export function createMaintenanceMonitor(world: World, feed: FeedMonitor): MaintenanceMonitor {
  const stalled = new Set<string>()
  const open = new Set<string>()
  let count = 0
  return {
    onGranted(master) {
      world.trace.line('operator', `may stall the node of ${master}`)
      for (const other of stalled)
        world.violate('P6', `the nodes of ${other} and ${master} may be stalled at the same time`)
      stalled.add(master)
      open.add(master)
    },
    onWorkDone(master) {
      world.trace.line('operator', `finished work on the node of ${master}`)
      stalled.delete(master)
    },
    onReleased(master) {
      open.delete(master)
      count++
    },
    count: () => count,
    pendingWork() {
      if (open.size > 0) return `the node of ${[...open].join(', ')} is under maintenance`
      const reader = new ReadBack('reader', NOT_RANDOM, { onAlarm() {}, onLease() {} })
      for (const record of feed.records()) reader.apply(record)
      const [lease] = reader.leases.open()
      return lease && `a lease of ${lease.holder} is open on the feed`
    },
  }
}

/** The reader needs no real randomness, because it publishes nothing. */
const NOT_RANDOM = { bytes: (length: number) => new Uint8Array(length), unit: () => 0.5 }
