/** What the replicas and masters themselves said last, over links of the dashboard. */
import type { Status } from '#link/client.ts'
import { createPace, type Pace } from './pace.ts'

/** A member tells its status three times a second. */
const SILENT_MS = 1_000

export interface HeardMember {
  readonly status: Status
  readonly atMs: number
  /** Since when the member has been heard without a break. */
  readonly sinceMs: number
  readonly pace: Pace
}

export interface HeardMembers {
  told(address: string, status: Status, atMs: number): void
  lost(address: string): void
  forget(address: string): void
  /** Undefined if it is not linked, or silent. */
  get(address: string, nowMs: number): HeardMember | undefined
  /** When it was heard last, also if its link is lost. */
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
