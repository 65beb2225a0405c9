/** Metrics and health conditions of a gateway. */
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { type Conditions, createConditions } from '#base/telemetry/conditions.ts'
import { LATENCY_BUCKETS } from '#base/telemetry/metrics/latency-buckets.ts'
import type { Logger } from '#base/io/logger.ts'
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import type { Meter } from '#base/io/meter.ts'
import { createRetryCounter } from '#ethereum/rpc/server/retry-metrics.ts'

/** Labels of `drover_gateway_attempts_failed_total`, by the outcome of the attempt. */
export const FAILED_ATTEMPT_LABELS = {
  notHeld: { reason: 'head_unavailable' },
  rejected: { reason: 'rejected' },
  lost: { reason: 'connection_lost' },
  silent: { reason: 'unresponsive' },
} as const

/** The conditions that a gateway can be in. */
export const GATEWAY_CONDITIONS = [
  'gateway/head-stalled',
  'gateway/head-behind',
  'gateway/following-node',
  'gateway/head-held',
  'gateway/duplicate-id',
  'gateway/no-lease',
  'gateway/voters-gone',
  'gateway/no-control-store',
  'gateway/zero-length-leases',
  'gateway/feed-missing',
  'feed/truncated',
  'gateway/finality-reverted',
  'gateway/no-masters',
  'gateway/part-missing',
  'gateway/no-full-state',
  'gateway/differs-from-node',
  'gateway/replica-differs',
  'gateway/replica-down',
  'client/state-changed',
] as const satisfies readonly ConditionCode[]
export type GatewayConditions = Conditions<(typeof GATEWAY_CONDITIONS)[number]>

export type GatewayMetrics = ReturnType<typeof createGatewayMetrics>

export type Monitoring = ReturnType<typeof createMonitoring>

/** Creates the metrics and conditions of one thread, and its check for memory pressure (`isLowOnMemory`). */
export function createMonitoring(deps: {
  readonly meter: Meter
  readonly log: Logger
  readonly memory?: MemoryGuard
  /** Called after a condition has changed. */
  readonly changed?: () => void
}) {
  const metrics = createGatewayMetrics(deps.meter)

  return {
    metrics,
    conditions: createConditions(GATEWAY_CONDITIONS, { ...deps, gauge: metrics.condition }),
    isLowOnMemory: (wantedBytes?: number): boolean => deps.memory?.isLowOnMemory(wantedBytes) === true,
  }
}

/** Returns a view of a worker's conditions in which those of its main thread are active too. */
export function withThoseOf(
  main: { conditions(): readonly ConditionCode[] },
  own: GatewayConditions,
): GatewayConditions {
  const has: GatewayConditions['has'] = (code) => own.has(code) || main.conditions().includes(code)
  return { ...own, has, all: () => GATEWAY_CONDITIONS.filter(has) }
}

/** Declares a gateway's metrics on `meter`, and returns their instruments. */
export function createGatewayMetrics(meter: Meter) {
  return {
    countRetry: createRetryCounter(meter),
    requests: meter.counter(
      'drover_gateway_requests_total',
      'JSON-RPC requests, by outcome. A batch counts as one request.',
      {
        outcome: ['served', 'unavailable', 'overloaded'],
      },
    ),
    requestsDelayed: meter.counter(
      'drover_gateway_requests_delayed_total',
      'Delayed requests: those that had to wait at a resource limit before they were processed, by reason.',
      { reason: ['memory', 'caller_limit', 'body_limit'] },
    ),
    requestsDenied: meter.counter(
      'drover_gateway_requests_denied_total',
      'Requests denied by API key policy, by reason.',
      { reason: ['key', 'method', 'origin', 'rate', 'sockets'] },
    ),
    auditLinesDropped: meter.counter(
      'drover_gateway_audit_log_lines_dropped_total',
      'Dropped audit log lines: those that could not be written.',
    ),
    responsesAborted: meter.counter(
      'drover_gateway_responses_aborted_total',
      'Aborted responses: streamed responses that failed before they were complete.',
    ),
    requestDuration: meter.histogram(
      'drover_gateway_request_duration_seconds',
      'Request latency, including time in the admission queue.',
      LATENCY_BUCKETS,
    ),
    condition: meter.gauge(
      'drover_gateway_condition',
      'Gateway health conditions: 1 while the condition is active, otherwise 0.',
      { code: GATEWAY_CONDITIONS },
    ),
    head: meter.gauge('drover_gateway_head_block', 'Served head, as a block number.'),
    headUpdates: meter.counter('drover_gateway_head_updates_total', 'Served head updates.'),
    headRollbacks: meter.counter(
      'drover_gateway_head_rollbacks_total',
      'Head rollbacks: reorgs that moved the served head to a lower block number.',
    ),
    headSwitchDuration: meter.histogram(
      'drover_gateway_head_switch_duration_seconds',
      'Head switch duration: how long new requests were paused while the gateway group moved to the next head.',
      LATENCY_BUCKETS,
    ),
    zeroLengthLeases: meter.counter(
      'drover_gateway_zero_length_leases_total',
      'Zero-length read leases, issued to a gateway that delayed two head switches within a minute.',
    ),
    isCoordinator: meter.gauge(
      'drover_gateway_is_coordinator',
      'Group coordinator: 1 while this gateway issues the read leases, otherwise 0.',
    ),
    forcedTakeovers: meter.counter(
      'drover_gateway_forced_takeovers_total',
      'Forced takeovers: terms that this gateway started without a voter, after --voter-timeout or drover switch --force.',
    ),
    feedSwitches: meter.counter(
      'drover_gateway_feed_switches_total',
      'Feed switches started by this gateway.',
    ),
    headMismatches: meter.counter(
      'drover_gateway_head_mismatches_total',
      'Head mismatches: times that a replica or master reported a different head than the majority.',
    ),
    selfChecks: meter.counter(
      'drover_gateway_self_checks_total',
      "Self-checks: answers of replicas that were compared with a node's, by outcome.",
      { outcome: ['same', 'different'] },
    ),
    routableReplicas: meter.gauge(
      'drover_gateway_routable_replicas',
      'Routable replicas: those that have the served head.',
    ),
    attemptsFailed: meter.counter(
      'drover_gateway_attempts_failed_total',
      'Failed attempts to query a replica, by reason. The request is retried on another replica if that is safe.',
      { reason: ['head_unavailable', 'rejected', 'connection_lost', 'unresponsive'] },
    ),
    externalCalls: meter.counter(
      'drover_gateway_external_calls_total',
      'Calls sent to external endpoints, by target.',
      { target: ['upstream', 'relay'] },
    ),
    hedgedRequests: meter.counter(
      'drover_gateway_hedged_requests_total',
      'Hedged requests: cheap reads that were slow and were also sent to a second replica.',
    ),
    heldRequests: meter.counter(
      'drover_gateway_held_requests_total',
      'Held requests: those that waited for a new served head, because the node was ahead of it.',
    ),
    reroutedRequests: meter.counter(
      'drover_gateway_rerouted_requests_total',
      'Rerouted requests: attempts on a replica that stores data which the first one lacked.',
    ),
    circuitBreakerTrips: meter.counter(
      'drover_gateway_circuit_breaker_trips_total',
      'Circuit breaker trips, by target.',
      { target: ['replica', 'upstream'] },
    ),
    poisonRequests: meter.counter(
      'drover_gateway_poison_requests_total',
      'Poison requests: those abandoned because two replicas became unresponsive while processing them.',
    ),
    linkEvictions: meter.counter(
      'drover_gateway_link_evictions_total',
      'Link evictions: replica RPC threads removed from routing because they were unresponsive.',
    ),
    transactionsSent: meter.counter(
      'drover_gateway_transactions_total',
      'Submitted raw transactions, by outcome.',
      { outcome: ['accepted', 'rejected', 'unavailable'] },
    ),
    pendingTransactions: meter.counter(
      'drover_gateway_pending_transactions_total',
      'Pending transactions received from masters, for subscriptions and filters.',
    ),
    pendingTransactionsDropped: meter.counter(
      'drover_gateway_pending_transactions_dropped_total',
      'Dropped pending transactions: those that full-transaction subscriptions missed, because of a burst or because no master responded.',
    ),
    receiptPolls: meter.counter(
      'drover_gateway_receipt_polls_total',
      'Receipt polls that no replica could answer, by whether a master proved that no older block has the transaction. Includes status queries for tracked transactions.',
      { outcome: ['proven', 'forwarded'] },
    ),
    transactionsRebroadcast: meter.counter(
      'drover_gateway_transactions_rebroadcast_total',
      'Rebroadcast transactions: those offered to the masters or relays again because no block has included them yet.',
    ),
  }
}
