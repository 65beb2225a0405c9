/** Limits of a replica's sync from the feed. Those that an operator chooses are options. */
import type { LimitTable } from '#base/lib/limit.ts'

export const syncLimits = {
  replicaLagTimeoutMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time within which a feed record must be applied',
    over: 'the replica enters the condition `replica/behind`, and `/ready` returns 503 until it has caught up',
  },
  feedSilenceTimeoutMs: {
    value: 12_000, // heartbeats are at most 10 s apart
    unit: 'ms',
    what: 'time without a feed record',
    over: 'the replica enters the condition `feed/silent`',
  },
  headStaleMinMs: {
    value: 15_000,
    unit: 'ms',
    what: 'age of the head: five block times, but at least this',
    over: 'the replica enters the condition `head/stale`, and `eth_syncing` reports it',
  },
  chainStalledMinMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time without a new block: five block times, but at least this',
    over: 'the replica reports the condition `chain/stalled`',
  },
  onDemandWindowBytes: {
    value: 2 ** 30,
    unit: 'bytes',
    what: 'size of the blocks of an on-demand replica, and of its state history',
    over: 'the oldest finalized ones are pruned',
  },
  onDemandStateBytesMax: {
    value: 3 * 2 ** 30,
    unit: 'bytes',
    what: 'size of the state that blocks have written on an on-demand replica, with its history',
    over: 'the replica drops all state, and fetches keys again as calls need them',
  },
} as const satisfies LimitTable
