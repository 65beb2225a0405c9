/** Metrics and health conditions of a master. */
import { SOURCES } from '#ethereum/chain/block/frame.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { type Conditions, createConditions } from '#base/telemetry/conditions.ts'
import type { Logger } from '#base/io/logger.ts'
import { LATENCY_BUCKETS } from '#base/telemetry/metrics/latency-buckets.ts'
import type { Meter } from '#base/io/meter.ts'

/** The health conditions that a master can enter. `/ready` reports the first active one. */
export const MASTER_CONDITIONS = [
  'master/id-in-use',
  'master/client-unreachable',
  'master/client-syncing',
  'master/client-unsupported',
  'master/client-behind',
  'master/block-rejected',
  'master/reorg-too-deep',
  'master/local-store',
  'master/pipeline-failed',
  'master/call-differs',
  'fork/stopped',
  'fork/no-rules',
  'fork/ahead',
  'fork/client-outdated',
  'store/disk-low',
  'feed/masters-differ',
  'feed/damaged',
  'feed/unreachable',
  'snapshot/unreadable',
  'feed/truncated',
  'feed/throttled',
  'feed/silent',
  'maintenance/overdue',
] as const satisfies readonly ConditionCode[]
export type MasterConditions = Conditions<(typeof MASTER_CONDITIONS)[number]>

/** Creates the tracker of a master's health conditions, which reports them in the log and in a gauge. */
export function createMasterConditions(deps: {
  readonly log: Logger
  readonly metrics: Pick<MasterMetrics, 'condition'>
  readonly changed?: () => void
}): MasterConditions {
  return createConditions(MASTER_CONDITIONS, { ...deps, gauge: deps.metrics.condition })
}

export type MasterMetrics = ReturnType<typeof createMasterMetrics>

/** Declares a master's metrics on `meter`, and returns their instruments. */
export function createMasterMetrics(meter: Meter) {
  return {
    clientHead: meter.gauge('drover_master_client_head_block', 'Node head, as a block number.'),
    condition: meter.gauge(
      'drover_master_condition',
      'Master health conditions: 1 while the condition is active, otherwise 0.',
      { code: MASTER_CONDITIONS },
    ),
    head: meter.gauge(
      'drover_master_head_block',
      'Master head: the number of the last block that was proven or imported from the feed.',
    ),
    unknownForkSeconds: meter.gauge(
      'drover_master_unknown_fork_timestamp_seconds',
      'Activation time of an unknown fork: the next fork of the node for which this release has no trusted rules, or 0.',
    ),
    unknownForkBlock: meter.gauge(
      'drover_master_unknown_fork_block',
      'Activation block of an unknown fork, on chains that schedule forks by block number, or 0.',
    ),
    callsMoveAtFork: meter.gauge(
      'drover_master_calls_move_at_fork',
      'Calls move at a fork: 1 if the nodes will serve all calls from a scheduled fork on, because it has no trusted rules and is not listed for portable calls.',
    ),
    rulesMatched: meter.gauge(
      'drover_master_untrusted_rules_matched_blocks',
      'Blocks matched by untrusted rules, since the last unknown fork or failed execution. It is 0 while the rules are trusted.',
    ),
    rulesEnded: meter.gauge(
      'drover_master_rules_ended',
      'It is 1 if the chain runs without rules for good, as Base does, so that an operator has nothing to do about it.',
    ),
    blocksExecuted: meter.counter('drover_master_blocks_executed_total', 'Blocks executed and proven.'),
    blocksProven: meter.counter(
      'drover_master_blocks_proven_total',
      'Blocks proven, by the source of their state or of their state changes.',
      { source: SOURCES },
    ),
    blocksProvenLocally: meter.counter(
      'drover_master_blocks_proven_locally_total',
      'Blocks proven on the local store, without state from the node.',
    ),
    localProving: meter.gauge(
      'drover_master_local_proving',
      "Local proving: 1 while the next block can be proven on the local store, and 0 while the master needs its node's state.",
    ),
    localStoreFilled: meter.gauge(
      'drover_master_local_store_filled_ratio',
      'Local store progress: the fraction of the state that has been copied. The trie is built afterwards.',
    ),
    healedKeys: meter.counter('drover_master_healed_keys_total', 'Accounts and slots fetched to heal gaps.'),
    blocksImported: meter.counter(
      'drover_master_blocks_imported_total',
      'Blocks imported from the feed, without execution.',
    ),
    blockExecutionDuration: meter.histogram(
      'drover_master_block_execution_duration_seconds',
      'Block execution time, including proof and commit.',
      LATENCY_BUCKETS,
    ),
    blocksRejected: meter.counter(
      'drover_master_blocks_rejected_total',
      'Rejected blocks: those that neither execution nor a source of state changes has proven.',
    ),
    reorgs: meter.counter('drover_master_reorgs_total', 'Reorgs of the node.'),
    blocksReverted: meter.counter('drover_master_blocks_reverted_total', 'Blocks reverted by reorgs.'),
    framesPublished: meter.counter('drover_master_frames_published_total', 'Frames published to the feed.'),
    publishedBytes: meter.counter(
      'drover_master_published_frame_bytes_total',
      'Frame bytes published to the feed.',
    ),
    framesSuppressed: meter.counter(
      'drover_master_frames_suppressed_total',
      'Suppressed frames: those not published because the feed already had them.',
    ),
    framesDeferred: meter.counter(
      'drover_master_frames_deferred_total',
      'Deferred frames: those delayed by a grace period because another master had claimed the block or ranked higher.',
    ),
    rank: meter.gauge(
      'drover_master_rank',
      'Publishing rank: the order in which masters follow the one that has claimed a block. The first is 0, and -1 is unranked.',
    ),
    feedRoundTripP99: meter.gauge(
      'drover_master_feed_round_trip_p99_seconds',
      'Feed round-trip time (p99), from an append until its last record is read back. The grace period is twice this value.',
    ),
    checkpoint: meter.gauge(
      'drover_master_checkpoint_position',
      'Checkpoint position: where this master resumes reading the feed after a restart. Retention must keep all later records.',
    ),
    heartbeatsPublished: meter.counter(
      'drover_master_heartbeats_published_total',
      'Heartbeats published to the feed.',
    ),
    feedReconnects: meter.counter('drover_master_feed_reconnects_total', 'Reconnections to the feed.'),
    maintenanceLeases: meter.gauge(
      'drover_master_maintenance_leases',
      'Open maintenance leases, across all masters.',
    ),
    maintenanceAlarms: meter.counter(
      'drover_master_maintenance_alarms_total',
      'Maintenance alarms, by reason: a lease outlasted its announced duration, or too few other nodes were serving.',
      { reason: ['overdue', 'too_few_clients'] },
    ),
    trieFlushes: meter.counter(
      'drover_master_trie_flushes_total',
      'Trie flushes of the node, counted when a requested flush completes.',
    ),
    engineBlocks: meter.counter(
      'drover_master_engine_blocks_total',
      'Blocks sent through the Engine API, from the feed to the node, that became its head.',
    ),
    pendingTransactions: meter.counter(
      'drover_master_pending_transactions_total',
      'Pending transactions received from the node, while a gateway was subscribed.',
    ),
    pendingTransactionsDropped: meter.counter(
      'drover_master_pending_transactions_dropped_total',
      'Dropped pending transactions: those not sent to a gateway, because of a burst or because it reads too slowly.',
    ),
    forwardedCalls: meter.counter(
      'drover_master_forwarded_calls_total',
      'Calls forwarded to the node, on behalf of gateways.',
    ),
    clientRequests: meter.counter(
      'drover_master_client_requests_total',
      "Requests to the node, by cause: callers' calls, replicas' fetches and backfill, the checks around those, samples, and following the chain.",
      { cause: ['forwarded', 'fetch', 'backfill', 'check', 'sample', 'follow'] },
    ),
    portableChecks: meter.counter(
      'drover_master_portable_checks_total',
      'Checks of portable calls at the node: confirmations of new facts, and samples of served calls.',
      { kind: ['confirmation', 'sample'], outcome: ['same', 'different'] },
    ),
    historyReads: meter.counter(
      'drover_master_history_reads_total',
      'Forwarded reads of finalized blocks, by whether the cache had the response, an identical call was in flight, or the node was called.',
      { result: ['hit', 'shared', 'miss'] },
    ),
    historyCacheBytes: meter.gauge(
      'drover_master_history_cache_bytes',
      'History cache size: the cached responses about finalized blocks.',
    ),
  }
}
