/** Metrics and health conditions of a replica's sync from the feed. */
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { LATENCY_BUCKETS } from '#base/telemetry/metrics/latency-buckets.ts'
import type { Meter } from '#base/io/meter.ts'

/** The health conditions that a replica can enter. `/ready` reports the first active one. */
export const REPLICA_CONDITIONS = [
  'store/disk-low',
  'store/damaged',
  'replica/bad-frame',
  'replica/wrong-state',
  'feed/stale',
  'replica/behind',
  'replica/catching-up',
  'feed/masters-differ',
  'feed/damaged',
  'feed/unreachable',
  'snapshot/unreadable',
  'replica/no-join-point',
  'feed/truncated',
  'feed/throttled',
  'feed/silent',
  'feed/low-retention',
  'fork/stopped',
  'fork/no-rules',
  'fork/passed',
  'fork/ahead',
  'fork/schedules-differ',
  'chain/stalled',
  'head/stale',
  'replica/no-masters',
  'replica/trace-format-mismatch',
  'replica/trace-format-pinned',
  'replica/history-fits-disk',
  'replica/short-history',
  'state-sync/stalled',
  'state-sync/no-source',
  'state-sync/wrong-root',
  'replica/unchecked-state',
  'trie/mismatch',
  'trie/no-state',
  'trie/stalled',
  'backfill/stalled',
  'backfill/pruned',
  'history/single-copy',
  'history/damaged',
  'history/gap',
  'history/import-stopped',
  'feed/old-schema',
] as const satisfies readonly ConditionCode[]
export type ReplicaCondition = (typeof REPLICA_CONDITIONS)[number]

/** Declares the applier's metrics on `meter`, and returns their instruments. */
export function createApplierMetrics(meter: Meter) {
  return {
    blocksApplied: meter.counter('drover_replica_blocks_applied_total', 'Blocks applied to the store.'),
    blocksReverted: meter.counter('drover_replica_blocks_reverted_total', 'Blocks reverted by reorgs.'),
    reorgsDeferred: meter.counter(
      'drover_replica_reorgs_deferred_total',
      'Deferred reorgs: those delayed because the new head was lower than the one being served.',
    ),
    headRollbacks: meter.counter(
      'drover_replica_head_rollbacks_total',
      'Head rollbacks: deferred reorgs that were applied because no branch reached the previous height in time.',
    ),
    framesRejected: meter.counter(
      'drover_replica_frames_rejected_total',
      'Rejected frames: those that failed verification.',
    ),
    feedAlarms: meter.counter('drover_replica_feed_alarms_total', 'Fork choice alarms, by code.', {
      code: ['duplicateId', 'mismatch', 'conflictsWithFinalized', 'ancestorPruned', 'producerEvicted'],
    }),
    generation: meter.gauge('drover_replica_generation', 'Feed generation that the store follows.'),
    head: meter.gauge('drover_replica_head_block', 'Replica head, as a block number.'),
    finalized: meter.gauge('drover_replica_finalized_block', 'Finalized block, as a block number.'),
    verified: meter.gauge(
      'drover_replica_verified_block',
      'Verified block: the highest block up to which every block is proven.',
    ),
    historyBlocks: meter.gauge(
      'drover_replica_state_history_blocks',
      'State history length: blocks below the head whose state can be read.',
    ),
    historyBytes: meter.gauge('drover_replica_state_history_bytes', 'State history size on disk.'),
    position: meter.gauge('drover_replica_feed_position', 'Feed position: the next record to read.'),
    feedFirst: meter.gauge('drover_replica_feed_first_position', 'Oldest retained feed position.'),
    feedRetentionMargin: meter.gauge(
      'drover_replica_feed_retention_margin_seconds',
      'Feed retention margin: how long this replica could be stopped before the feed drops records that it needs. +Inf until the feed first drops records.',
    ),
    feedIdle: meter.gauge('drover_replica_feed_idle_seconds', 'Time since the last feed record.'),
    headLag: meter.gauge(
      'drover_replica_head_lag_blocks',
      'Head lag: blocks between the highest head that a master announced and the head of this replica.',
    ),
    condition: conditionGauge(meter),
    feedLag: meter.gauge(
      'drover_replica_feed_lag_records',
      'Feed lag: records that have not been applied yet.',
    ),
    commitDuration: meter.histogram(
      'drover_replica_commit_duration_seconds',
      'Store commit latency, for one write transaction.',
      LATENCY_BUCKETS,
    ),
  }
}
export type ApplierMetrics = ReturnType<typeof createApplierMetrics>

/** Declares the gauge of the conditions, to which each thread contributes its own. */
export function conditionGauge(meter: Meter) {
  return meter.gauge(
    'drover_replica_condition',
    'Replica health conditions: 1 while the condition is active, otherwise 0.',
    { code: REPLICA_CONDITIONS },
  )
}
