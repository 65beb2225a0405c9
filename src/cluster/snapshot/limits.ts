/** Limits of creating, transferring and restoring snapshots. */
import type { LimitTable } from '#base/lib/limit.ts'

export const snapshotLimits = {
  snapshotHistoryBytesMax: {
    value: 4 * 2 ** 30,
    unit: 'bytes',
    what: 'extra state history that a replica retains while a snapshot is created',
    over: 'it is pruned, and the snapshot restarts',
  },
  snapshotLockTtlMs: {
    value: 120_000,
    unit: 'ms',
    what: 'time since a repository lock or a history hold on a replica was renewed',
    over: 'it expires',
  },
} as const satisfies LimitTable

/** Size at which a snapshot chunk ends, not counting its last row and its index. */
export const CHUNK_BYTES_MAX = 8 << 20
