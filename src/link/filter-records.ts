/**
 * Messages between gateways and members about polled filters (`eth_newFilter` and its siblings).
 *
 * A filter's id never changes, so its read position is kept in a small record. Replicas store these records, or
 * masters while no replica responds, because a gateway may stop between two polls.
 * The records are sent as JSON in requests without a head.
 */
import type { LimitTable } from '#lib/limit.ts'
import type { ServedPosition } from '#rpc/subscriptions/machine/served-move.ts'

export interface FilterRecord {
  readonly kind: 'blocks' | 'logs' | 'transactions'
  /** The caller's original parameter: the log criteria, or whether to return full transactions. */
  readonly param: unknown
  /** Number of responses delivered. Of two records of a filter, the one with more reads is newer. */
  readonly reads: number
  /** The head at which the last response ended and the next one starts. */
  readonly from: ServedPosition
  /** Time since the last response. */
  readonly ageMs: number
}

export type FilterRequest =
  | { readonly request: 'find' | 'end'; readonly id: string }
  | { readonly request: 'keep'; readonly id: string; readonly record: FilterRecord }

/**
 * The filter's newest record, or null if there is none. `end` also returns the record; for some minutes after
 * that, the reply is `ended`.
 */
export type FilterStatus = FilterRecord | 'ended' | null

/** Filter limits that gateways and replicas share. */
export const filterLimits = {
  filterRecordsBytesMax: {
    value: 32 * 1024 * 1024,
    unit: 'bytes',
    what: "filter records that a replica's RPC thread or a master stores for gateways; one caller may use 80 %",
    over: 'the gateway tries another member; without one, a new filter is rejected with -32005',
  },
  filterTimeoutMs: {
    value: 10 * 60_000, // geth removes a filter after 5 to 10 minutes
    unit: 'ms',
    what: 'time since a filter was last polled',
    over: 'it is removed: `filter not found`',
  },
} as const satisfies LimitTable
