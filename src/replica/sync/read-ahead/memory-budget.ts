/**
 * The memory budget of *catch-up*, in which a store that is far behind applies blocks in large batches. It
 * divides a share of the free memory between the state changes of a batch, and the feed records that other
 * threads (*readers*) have read ahead.
 */
import { freeBytes } from '#base/io/memory-guard.ts'
import type { Memory } from '#base/io/memory.ts'

/** Share of free memory for catch-up: two thirds for the batch, the rest for read-ahead. */
const FREE_MEMORY_PERCENT = 30

export interface CatchUpBudget {
  /** Limit on the bytes of changes in one batch. */
  readonly batchBytesMax: number
  /** Limit on the bytes that all readers together may read ahead. */
  readonly aheadBytesMax: number
}

const SHARE = FREE_MEMORY_PERCENT / 100
/** Batch size allowed regardless of free memory. Small batches write almost as many pages as large ones. */
const BATCH_BYTES_MIN = 32_000_000
const AHEAD_BYTES_MIN = BATCH_BYTES_MIN / 2
/** State changes per catch-up batch, plus at most one block. */
const BATCH_BYTES_MAX = 192_000_000
/** Read-ahead data waiting for the applier, plus at most one message per reader thread. */
const AHEAD_BYTES_MAX = 256_000_000

/** Computes the limits from the memory that is free now. Without `memory`, the fixed maximums apply. */
export function catchUpBudget(memory: Pick<Memory, 'read'> | undefined): CatchUpBudget {
  const budget = memory === undefined ? Number.POSITIVE_INFINITY : SHARE * freeBytes(memory.read())
  return {
    batchBytesMax: Math.min(BATCH_BYTES_MAX, Math.max(BATCH_BYTES_MIN, (budget * 2) / 3)),
    aheadBytesMax: Math.min(AHEAD_BYTES_MAX, Math.max(AHEAD_BYTES_MIN, budget / 3)),
  }
}
