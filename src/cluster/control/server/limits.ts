/** Limits of a control store member. */
import type { LimitTable } from '#base/lib/limit.ts'

export const controlMemberLimits = {
  controlSizeBytesMax: {
    value: 8 * 1024 * 1024,
    unit: 'bytes',
    what: 'total size of the keys and values in the control store, counting 125 bytes of overhead per key',
    over: 'writes that add data are rejected (`control/full`)',
  },
  controlClockDriftPercent: {
    value: 5,
    unit: 'percent',
    what: 'difference between the clock rates of two members',
    over: 'leases, lease reads and the age of stale reads may be wrong',
  },
  controlElectionTimeoutMs: {
    // Long enough for TCP to retransmit a heartbeat once. Gateways need the store to replace a failed
    // coordinator, and etcd's default of 1,000 ms would leave them too little time for that.
    value: 500,
    unit: 'ms',
    what: "time without a message from the control store's leader, or four round trips if that is longer",
    over: 'a member starts an election, at the latest after twice this time',
  },
  controlJournalTimeoutMs: {
    value: 30_000,
    unit: 'ms',
    what: 'duration of one journal write',
    over: 'the member exits (`disk/failed`)',
  },
  controlConnectionsMax: {
    value: 1_024,
    unit: 'connections',
    what: 'clients connected to one member, and as many over HTTP',
    over: 'a new one is rejected; over HTTP the longest-idle one is closed',
  },
} as const satisfies LimitTable

/**
 * Size limit of each of three queues: pending writes, uncommitted entries, and the entries in flight to one
 * member.
 */
export const UNCOMMITTED_BYTES_MAX = 1024 * 1024
/** Limit on the reads that wait for the leader, and on open watches. More fail with `control/busy`. */
export const PENDING_READS_MAX = 4_096
