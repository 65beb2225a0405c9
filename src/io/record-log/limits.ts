/** Limits of a log in segments. */
import type { LimitTable } from '#lib/limit.ts'

export const segmentLimits = {
  recordBytesMax: {
    value: 16 * 1024 * 1024, // frames travel in parts below 1 MB
    unit: 'bytes',
    what: 'one record',
    over: 'the append is refused (`feed/record-too-large`)',
  },
  indexedSegmentsMax: {
    value: 32,
    unit: 'values',
    what: 'finished segments whose offsets of records are in memory',
    over: 'those of one are dropped, and its next reader finds them again',
  },
  waitingBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'appends that wait for the disk',
    over: 'refused (`feed/overloaded`)',
  },
  groupBytesMax: {
    value: 16 * 1024 * 1024,
    unit: 'bytes',
    what: 'written between two syncs',
    over: 'a further sync',
  },
} as const satisfies LimitTable
