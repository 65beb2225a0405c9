/**
 * Settings of a control store member. The simulator uses small sizes, so that a short run hits every
 * boundary.
 */
import type { ListenAt } from '#cluster/net/listen.ts'
import type { RaftOptions } from '#cluster/control/raft/state.ts'
import type { MemberAddress } from '#cluster/control/codec/raft-messages.ts'
import { controlMemberLimits, PENDING_READS_MAX, UNCOMMITTED_BYTES_MAX } from './limits.ts'

/**
 * Limit on client sessions, each of which holds the outcome of one client's last write for a retry. At the
 * limit, the least recently used one is evicted, and its client opens a new one.
 */
const SESSIONS_MAX = 1_024
/** Limit on the unacknowledged AppendEntries messages to one follower. */
const APPENDS_IN_FLIGHT_MAX = 64
/** Size at which requests are split into another entry, and entries into another message. */
const ENTRY_BYTES_MAX = 256 * 1024

export interface MemberSettings extends Readonly<typeof defaultSettings> {
  readonly id: number
  readonly listen: ListenAt
  /**
   * The members that create the store, used only on the first start. A member that is not listed waits until
   * a leader adds it.
   */
  readonly initialMembers: readonly MemberAddress[]
  readonly secret: string | undefined
}

export const defaultSettings = {
  electionMs: controlMemberLimits.controlElectionTimeoutMs.value as number,
  electionTicks: 15,
  heartbeatTicks: 3,
  sizeBytesMax: controlMemberLimits.controlSizeBytesMax.value,
  // Take a snapshot whenever the log has grown by a quarter of the store's size limit. A snapshot then writes
  // at most four times as much as the log that it replaces.
  snapshotAfterBytes: controlMemberLimits.controlSizeBytesMax.value / 4,
  segmentBytesMax: 2 * 1024 * 1024,
  chunkBytes: 64 * 1024,
  entryBytesMax: ENTRY_BYTES_MAX as number,
  sessionsMax: SESSIONS_MAX as number,
}

/** The largest factor by which two clocks may disagree on a duration. */
export const DRIFT = 1 + controlMemberLimits.controlClockDriftPercent.value / 100

/**
 * Derives the Raft options from a member's settings. PreVote and CheckQuorum are always on. The leader lease
 * lasts one election timeout, shortened by one tick and by the maximum clock drift.
 */
export function raftOptionsOf({
  id,
  electionMs,
  electionTicks,
  heartbeatTicks,
  entryBytesMax,
}: Pick<MemberSettings, 'id' | keyof typeof defaultSettings>): RaftOptions {
  return {
    id,
    electionTicks,
    heartbeatTicks,
    hasPreVote: true,
    checksQuorum: true,
    // Subtract one tick, because a follower's first tick may come right after the heartbeat.
    leaseMs: (electionMs - electionMs / electionTicks) / DRIFT,
    appendBytesMax: entryBytesMax,
    applyBytesMax: entryBytesMax,
    inFlightAppendsMax: APPENDS_IN_FLIGHT_MAX,
    inFlightBytesMax: UNCOMMITTED_BYTES_MAX,
    uncommittedBytesMax: UNCOMMITTED_BYTES_MAX,
    waitingReadsMax: PENDING_READS_MAX,
    storage: 'background',
    removedLeader: 'stepsDown',
    changesCheckedBy: 'machine',
  }
}
