/** What a gateway counts. */
import type { ConditionCode } from '#telemetry/condition-table.ts'
import type { Conditions } from '#telemetry/conditions.ts'
import type { Meter } from '#io/meter.ts'
import { METHODS } from '#rpc/method-table.ts'

/** Methods that a gateway answers itself, each with its labels: the same object each time is counted without building a text. */
export const OWN_CALLS = Object.fromEntries(
  Object.entries(METHODS).flatMap(([method, { where }]) =>
    where === 'gateway' ? [[method, { method }]] : [],
  ),
)

/** The conditions that a gateway can be in. */
export const GATEWAY_CONDITIONS = [
  'gateway/head-held',
  'gateway/no-grant',
  'gateway/feed-missing',
  'client/state-changed',
] as const satisfies readonly ConditionCode[]
export type GatewayConditions = Conditions<(typeof GATEWAY_CONDITIONS)[number]>

export type GatewayMetrics = ReturnType<typeof createGatewayMetrics>

const SECONDS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10]

export function createGatewayMetrics(meter: Meter) {
  return {
    requests: meter.counter('drover_gateway_requests_total', 'HTTP requests with JSON-RPC, by outcome.', {
      outcome: ['answered', 'unavailable', 'overloaded'],
    }),
    refused: meter.counter(
      'drover_gateway_requests_refused_total',
      'HTTP requests refused before their body was read, by reason.',
      { reason: ['memory', 'client', 'bodies'] },
    ),
    denied: meter.counter(
      'drover_gateway_requests_denied_total',
      'Requests and messages that their API key does not allow, by reason.',
      { reason: ['key', 'method', 'rate', 'sockets'] },
    ),
    auditLost: meter.counter(
      'drover_gateway_audit_lines_lost_total',
      'Lines of the audit log that could not be written.',
    ),
    answersBroken: meter.counter(
      'drover_gateway_answers_broken_total',
      'Long answers that broke off before their end.',
    ),
    calls: meter.counter('drover_gateway_calls_total', 'Calls in these requests.'),
    ownCalls: meter.counter(
      'drover_gateway_own_calls_total',
      'Calls that the gateway answered without a replica, by method.',
      { method: Object.keys(OWN_CALLS) },
    ),
    requestSeconds: meter.histogram('drover_gateway_request_seconds', 'Time to answer a request.', SECONDS),
    condition: meter.gauge(
      'drover_gateway_condition',
      '1 while the gateway is in this condition, 0 else: see Conditions.',
      { code: GATEWAY_CONDITIONS },
    ),
    head: meter.gauge('drover_gateway_head_block', 'Number of the served head.'),
    headMoves: meter.counter('drover_gateway_head_moves_total', 'Times that the served head moved.'),
    headSteppedDown: meter.counter(
      'drover_gateway_head_steps_down_total',
      'Moves to a head with a lower number: short reorganisations.',
    ),
    headHeld: meter.gauge(
      'drover_gateway_head_held',
      '1 while a later head is there and cannot be served: replicas disagree, or too few have it.',
    ),
    flipHoldSeconds: meter.histogram(
      'drover_gateway_flip_hold_seconds',
      'Time for which new requests were held while the gateways moved to the next head.',
      [0.00025, 0.0005, 0.001, 0.002, 0.003, 0.005, 0.01, 0.025, 0.1, 0.5, 2.5],
    ),
    shortGrants: meter.counter(
      'drover_gateway_short_grants_total',
      'Read grants of no length: this gateway has delayed two flips within a minute.',
    ),
    coordinator: meter.gauge('drover_gateway_coordinator', '1 while this gateway gives the read grants.'),
    switches: meter.counter(
      'drover_gateway_switches_total',
      'Switches to another feed that this gateway began.',
    ),
    distrusted: meter.counter(
      'drover_gateway_distrusts_total',
      'Times that a replica or master named another head than the decided one.',
    ),
    routable: meter.gauge('drover_gateway_routable_replicas', 'Replicas that hold the served head.'),
    attemptsFailed: meter.counter(
      'drover_gateway_attempts_failed_total',
      'Attempts that were made again elsewhere, by reason.',
      { reason: ['notHeld', 'refused', 'lost', 'silent'] },
    ),
    sharedAnswers: meter.counter(
      'drover_gateway_shared_answers_total',
      'Calls that got the answer of an identical one: from the cache, or from a call in flight.',
      { by: ['cache', 'flight'] },
    ),
    outsideCalls: meter.counter(
      'drover_gateway_outside_calls_total',
      'Calls sent to servers outside the cluster.',
      { to: ['upstream', 'relay'] },
    ),
    hedges: meter.counter('drover_gateway_hedges_total', 'Slow light reads that went to a second replica.'),
    referrals: meter.counter(
      'drover_gateway_referrals_total',
      'Attempts at a replica that holds more than the first one did.',
    ),
    breakersOpened: meter.counter(
      'drover_gateway_breakers_opened_total',
      'Times that a circuit breaker opened.',
      { of: ['replica', 'upstream'] },
    ),
    suspects: meter.counter(
      'drover_gateway_suspects_total',
      'Requests refused because two replicas fell silent over them.',
    ),
    evicted: meter.counter(
      'drover_gateway_evictions_total',
      'Answer threads of replicas that were not asked any more, because they were silent.',
    ),
    forwarded: meter.counter('drover_gateway_forwarded_calls_total', 'Calls answered by a master.'),
    transactionsSent: meter.counter(
      'drover_gateway_transactions_total',
      'Raw transactions sent, by outcome.',
      { outcome: ['accepted', 'refused', 'unavailable'] },
    ),
    pending: meter.counter(
      'drover_gateway_pending_transactions_total',
      'Pending transactions that masters announced while a subscription or a filter wanted them.',
    ),
    pendingCut: meter.counter(
      'drover_gateway_pending_transactions_cut_total',
      'Pending transactions that subscriptions of whole transactions missed: too many at once, or no master answered.',
    ),
    rebroadcast: meter.counter(
      'drover_gateway_rebroadcast_transactions_total',
      'Transactions sent again because no block has them yet.',
    ),
  }
}
