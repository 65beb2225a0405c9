/** The latest status that each replica and master has reported over the dashboard's own links. */
import type { Status } from '#link/client.ts'
import { createPace, type Pace } from './pace.ts'

/** A member sends its status three times a second, so it counts as unresponsive after this long. */
const SILENT_MS = 1_000

export interface HeardMember {
  readonly status: Status
  readonly atMs: number
  /** Start of the member's current uninterrupted run of reports. */
  readonly sinceMs: number
  readonly pace: Pace
}

export interface HeardMembers {
  told(address: string, status: Status, atMs: number): void
  lost(address: string): void
  forget(address: string): void
  /** Returns the member's latest status, or undefined if it is disconnected or unresponsive. */
  get(address: string, nowMs: number): HeardMember | undefined
  /** Returns the time of the member's last report, even if its link has been lost since. */
  lastMs(address: string): number | undefined
}

export function createHeardMembers(): HeardMembers {
  const members = new Map<string, HeardMember>()
  const linked = new Set<string>()
  const get: HeardMembers['get'] = (address, nowMs) => {
    const member = members.get(address)
    return linked.has(address) && member !== undefined && nowMs - member.atMs < SILENT_MS ? member : undefined
  }
  return {
    told(address, status, atMs) {
      const sinceMs = get(address, atMs)?.sinceMs ?? atMs
      const pace = members.get(address)?.pace ?? createPace()
      if (status.head !== undefined) pace.add(status.head.head.number, atMs)
      members.set(address, { status, atMs, sinceMs, pace })
      linked.add(address)
    },
    lost: (address) => void linked.delete(address),
    forget: (address) => void members.delete(address),
    get,
    lastMs: (address) => members.get(address)?.atMs,
  }
}
