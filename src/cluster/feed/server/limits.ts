/** Limits of a feed host. */
import type { LimitTable } from '#base/lib/limit.ts'

export const feedHostLimits = {
  feedConnectionsMax: {
    value: 1_024,
    unit: 'connections',
    what: 'masters and replicas connected to a feed host',
    over: 'a new connection is rejected',
  },
} as const satisfies LimitTable

/**
 * Size of the first segments (files) of a feed whose oldest records can be deleted. Later segments grow with
 * the feed.
 */
export const SEGMENT_BYTES_MIN = 64 * 1024
/** Maximum size of a segment. It bounds the time to open the log, which reads its last segment. */
export const SEGMENT_BYTES_MAX = 64 * 1024 * 1024
