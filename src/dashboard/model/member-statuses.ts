/** The latest status that each replica and master has reported over the dashboard's own links. */
import type { Status } from '#link/client.ts'
import { createSyncRate, type SyncRate } from './sync-rate.ts'

/** A member sends its status three times a second, so it counts as unresponsive after this long. */
const SILENT_MS = 1_000

export interface ReportedStatus {
  readonly status: Status
  readonly atMs: number
  /** Start of the member's current uninterrupted run of reports. */
  readonly sinceMs: number
  readonly rate: SyncRate
}

export interface MemberStatuses {
  update(address: string, status: Status, atMs: number): void
  lost(address: string): void
  forget(address: string): void
  /** Returns the member's latest status, or undefined if it is disconnected or unresponsive. */
  get(address: string, nowMs: number): ReportedStatus | undefined
  /** Returns the time of the member's last report, even if its link has been lost since. */
  lastMs(address: string): number | undefined
}

export function createMemberStatuses(): MemberStatuses {
  const members = new Map<string, ReportedStatus>()
  const linked = new Set<string>()
  const get: MemberStatuses['get'] = (address, nowMs) => {
    const member = members.get(address)
    return linked.has(address) && member !== undefined && nowMs - member.atMs < SILENT_MS ? member : undefined
  }
  return {
    update(address, status, atMs) {
      const sinceMs = get(address, atMs)?.sinceMs ?? atMs
      // The heads from before an outage say nothing about the rate after it.
      const rate = get(address, atMs)?.rate ?? createSyncRate()
      if (status.head !== undefined) rate.add(status.head.head.number, atMs)
      members.set(address, { status, atMs, sinceMs, rate })
      linked.add(address)
    },
    lost: (address) => void linked.delete(address),
    forget: (address) => void members.delete(address),
    get,
    lastMs: (address) => members.get(address)?.atMs,
  }
}
