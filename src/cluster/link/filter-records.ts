/**
 * Messages between gateways and members about polled filters (`eth_newFilter` and its siblings).
 *
 * A filter's id never changes, so its read position is kept in a small record. A gateway may stop between two
 * polls, so replicas store these records, or masters while no replica responds. The records are sent as JSON,
 * in link requests that are not bound to a head.
 */
import type { LimitTable } from '#base/lib/limit.ts'
import type { ServedPosition } from '#ethereum/rpc/subscriptions/machine/served-move.ts'

export interface FilterRecord {
  readonly kind: 'blocks' | 'logs' | 'transactions'
  /** The caller's original parameter: the log criteria, or whether to return full transactions. */
  readonly param: unknown
  /**
   * The number of polls that have begun plus responses that were sent. Of two records, the higher count is
   * newer.
   */
  readonly reads: number
  /** The gateway process that has begun a poll, and may be sending its response. */
  readonly poller?: string
  /** The head at which the last response ended and the next one starts. */
  readonly from: ServedPosition
  /** The position among pending transactions at which the last response ended and the next one starts. */
  readonly offsets: StreamOffsets
  /** Time since the last response. */
  readonly ageMs: number
}

/**
 * A position among pending transactions. Each master numbers the ones that its node announces, as a stream
 * with a random id. The position has the offset of the next transaction in each stream.
 */
export type StreamOffsets = readonly (readonly [stream: number, offset: number])[]

/** A gateway's request: `find` reads a filter's record, `keep` stores it, and `end` uninstalls the filter. */
export type FilterRequest =
  | { readonly request: 'find' | 'end'; readonly id: string }
  | { readonly request: 'keep'; readonly id: string; readonly record: FilterRecord }

/**
 * The response to a request: the filter's newest record, or null if there is none. `end` also returns the
 * record. For some minutes after that, the response is `ended`. A new record that exceeds its caller's own share
 * of the store gets an error instead.
 */
export type FilterStatus = FilterRecord | 'ended' | null

/** Filter limits that gateways and replicas share. */
export const filterLimits = {
  filterRecordsBytesMax: {
    value: 32 * 1024 * 1024,
    unit: 'bytes',
    what: "filter records that a master or a replica's RPC thread stores for gateways, or half its memory budget if that is more. One caller may use 80 %",
    over: "the gateway tries another member; without one, a new filter is rejected with -32000 if the caller's own are too many, or else with -32005",
  },
  filterTimeoutMs: {
    value: 10 * 60_000, // geth removes a filter after 5 to 10 minutes
    unit: 'ms',
    what: 'time since a filter was last polled',
    over: 'it is removed: `filter not found`',
  },
} as const satisfies LimitTable
