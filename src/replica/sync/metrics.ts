/** Metrics of the applier. */
import type { ConditionCode } from '#telemetry/condition-table.ts'
import type { Meter } from '#io/meter.ts'

/** The conditions that a replica can be in. `/ready` names the first of them. */
export const REPLICA_CONDITIONS = [
  'store/disk-low',
  'replica/bad-frame',
  'feed/stale',
  'replica/behind',
  'replica/catching-up',
  'feed/disputed',
  'feed/away',
  'feed/silent',
  'feed/short',
  'fork/stopped',
  'fork/passed',
  'fork/ahead',
  'chain/stalled',
  'copy/stalled',
] as const satisfies readonly ConditionCode[]
export type ReplicaCondition = (typeof REPLICA_CONDITIONS)[number]

export function createApplierMetrics(meter: Meter) {
  return {
    applied: meter.counter('drover_replica_blocks_applied_total', 'blocks applied to the store'),
    undone: meter.counter('drover_replica_blocks_undone_total', 'blocks undone by reorganisations'),
    held: meter.counter(
      'drover_replica_reorg_holds_total',
      'decided heads held back because they were shorter than what was served',
    ),
    steppedDown: meter.counter(
      'drover_replica_head_step_downs_total',
      'held heads that were applied though no branch grew as high in time',
    ),
    refused: meter.counter('drover_replica_frames_refused_total', 'frames that failed their checks'),
    alarms: meter.counter('drover_replica_feed_alarms_total', 'alarms of the feed machine, by code', {
      code: ['duplicateId', 'dispute', 'conflictsWithFinalized', 'ancestorNotKept', 'producerForgotten'],
    }),
    generation: meter.gauge('drover_replica_generation', 'generation of the feed that the store follows'),
    head: meter.gauge('drover_replica_head_number', 'number of the head block of the store'),
    finalized: meter.gauge('drover_replica_finalized_number', 'number of the finalized block'),
    verified: meter.gauge('drover_replica_verified_number', 'highest block with every block up to it proven'),
    position: meter.gauge('drover_replica_feed_position', 'next feed position to read'),
    feedFirst: meter.gauge('drover_replica_feed_first_position', 'first position that the feed still holds'),
    feedCover: meter.gauge(
      'drover_replica_feed_cover_seconds',
      'how long the feed would still hold what the store needs, were it stopped now, at the present rate; Infinity while nothing was dropped',
    ),
    silent: meter.gauge('drover_replica_feed_silent_seconds', 'time since a record of the feed was heard'),
    behind: meter.gauge('drover_replica_behind_blocks', "masters' highest head above the store's"),
    stalled: meter.gauge(
      'drover_replica_chain_stalled',
      '1 while masters are heard and none has had a new block for five block times',
    ),
    condition: meter.gauge(
      'drover_replica_condition',
      '1 while the replica is in this condition, 0 else: see Conditions',
      { code: REPLICA_CONDITIONS },
    ),
    lag: meter.gauge('drover_replica_feed_lag_records', 'records on the feed that are not applied yet'),
    commitSeconds: meter.histogram(
      'drover_replica_commit_seconds',
      'time of one store transaction',
      [0.001, 0.005, 0.015, 0.05, 0.2, 1],
    ),
  }
}
export type ApplierMetrics = ReturnType<typeof createApplierMetrics>
