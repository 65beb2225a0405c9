/** Limits of the control store's API, enforced by clients and members alike. */
import type { LimitTable } from '#base/lib/limit.ts'

export const controlLimits = {
  controlTimeoutMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time for which a request to the control store is retried',
    over: 'it fails (`control/unavailable`)',
  },
  controlKeyMax: {
    value: 512,
    unit: 'characters',
    what: 'length of a key in the control store',
    over: 'rejected (`control/invalid`)',
  },
  controlValueMax: {
    value: 65_536,
    unit: 'characters',
    what: 'total length of the keys and values in one write',
    over: 'rejected (`control/invalid`)',
  },
  controlPutsMax: {
    value: 64,
    unit: 'values',
    what: 'puts in one write, and as many guards',
    over: 'rejected (`control/invalid`)',
  },
  controlRequestBytesMax: {
    value: 1024 * 1024,
    unit: 'bytes',
    what: 'size of a request to the control store',
    over: 'rejected with 413, or the connection is closed',
  },
  controlLeaseTtlMaxMs: {
    value: 86_400_000,
    unit: 'ms',
    what: 'TTL of a lease',
    over: 'rejected (`control/invalid`)',
  },
  controlListMax: {
    value: 10_000,
    unit: 'values',
    what: 'keys returned by one list request',
    over: 'rejected (`control/too-many`)',
  },
  controlListBytesMax: {
    value: 2 * 1024 * 1024,
    unit: 'bytes',
    what: 'size of the keys and values returned by one list request',
    over: 'rejected (`control/too-many`)',
  },
  controlApiKeysPercent: {
    value: 99,
    unit: 'percent',
    what: 'size of the API key table, as a share of both list limits; the rest is headroom for concurrent commands',
    over: 'a new or longer API key is rejected (`control/too-many`)',
  },
  controlMembersMax: {
    value: 16,
    unit: 'values',
    what: 'members of the control store, including learners',
    over: 'rejected (`control/members`)',
  },
} as const satisfies LimitTable

/** Maximum number of writes that a client batches into one request. */
export const BATCH_WRITES_MAX = 64
/**
 * Limit on a client's queued writes, and on its open requests to each member. More fail with `control/busy`.
 */
export const CALLS_IN_FLIGHT_MAX = 4_096
/** Maximum size of one connection's send queue. The connection is closed when the queue overflows. */
export const QUEUED_BYTES_MAX = 8 * 1024 * 1024
/** How long a member holds a watch request open before the client polls again. */
export const LONG_POLL_MS = 2_000
