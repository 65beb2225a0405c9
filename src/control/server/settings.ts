/** The settings of a member. The simulation chooses small sizes, so that a short run hits every boundary. */
import type { RaftOptions } from '#control/raft/state.ts'
import type { MemberAddress } from '#control/codec/raft-messages.ts'
import { memberLimits } from './limits.ts'

export interface MemberSettings extends Readonly<typeof usualSizes> {
  readonly id: number
  readonly listen: string
  /** Read only at the first start. A member that is not among them waits until a leader adds it. */
  readonly founders: readonly MemberAddress[]
  readonly secret: string | undefined
  readonly electionMs: number
  readonly snapshotAfterBytes: number
  readonly sizeBytesMax: number
}

export const usualSizes = {
  electionTicks: 15,
  heartbeatTicks: 3,
  segmentBytesMax: 2 * 1024 * 1024,
  chunkBytes: 64 * 1024,
  entryBytesMax: memberLimits.controlEntryBytesMax.value as number,
  sessionsMax: memberLimits.controlSessionsMax.value as number,
}

/** The largest factor by which two clocks may disagree on a duration. */
export const DRIFT = 1 + memberLimits.controlDriftPercent.value / 100

export function raftOptionsOf({
  id,
  electionMs,
  electionTicks,
  heartbeatTicks,
  entryBytesMax,
}: Pick<MemberSettings, 'id' | 'electionMs' | keyof typeof usualSizes>): RaftOptions {
  return {
    id,
    electionTicks,
    heartbeatTicks,
    hasPreVote: true,
    checksQuorum: true,
    // The first tick may come right after the heartbeat.
    leaseMs: (electionMs - electionMs / electionTicks) / DRIFT,
    appendBytesMax: entryBytesMax,
    applyBytesMax: entryBytesMax,
    inFlightAppendsMax: memberLimits.controlAppendsMax.value,
    inFlightBytesMax: memberLimits.controlUncommittedBytesMax.value,
    uncommittedBytesMax: memberLimits.controlUncommittedBytesMax.value,
    waitingReadsMax: memberLimits.controlWaitingReadsMax.value,
    storage: 'background',
    removedLeader: 'stepsDown',
    changesCheckedBy: 'machine',
  }
}
