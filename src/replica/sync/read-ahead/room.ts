/** How much a store that catches up may hold at once, given the available memory. */
import { freeBytes } from '#io/memory-guard.ts'
import type { Memory } from '#io/memory.ts'
import { applyingLimits } from '#replica/sync/limits.ts'

export interface CatchUpRoom {
  /** Changes of one batch. */
  readonly batchBytesMax: number
  /** Limit of the bytes that all readers together have read ahead. */
  readonly aheadBytesMax: number
}

const SHARE = applyingLimits.catchUpMemoryPercent.value / 100
const BATCH_BYTES_MIN = applyingLimits.catchUpBatchBytesMin.value
const AHEAD_BYTES_MIN = BATCH_BYTES_MIN / 2
const BATCH_BYTES_MAX = applyingLimits.catchUpBatchBytesMax.value
const AHEAD_BYTES_MAX = applyingLimits.catchUpAheadBytesMax.value

export function catchUpRoom(memory: Pick<Memory, 'read'> | undefined): CatchUpRoom {
  const room = memory === undefined ? Number.POSITIVE_INFINITY : SHARE * freeBytes(memory.read())
  return {
    batchBytesMax: Math.min(BATCH_BYTES_MAX, Math.max(BATCH_BYTES_MIN, (room * 2) / 3)),
    aheadBytesMax: Math.min(AHEAD_BYTES_MAX, Math.max(AHEAD_BYTES_MIN, room / 3)),
  }
}
