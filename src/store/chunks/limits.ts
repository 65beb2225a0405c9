/** Limits of reading a snapshot in place. */
import type { LimitTable } from '#lib/limit.ts'

export const chunkLimits = {
  indexPagesCachedMax: {
    value: 4_096, // 8 MB
    unit: 'entries',
    what: "pages of the indexes of a snapshot's chunks that one thread keeps",
    over: 'all are dropped, and read again when needed',
  },
} as const satisfies LimitTable
