/** WebSocket and subscription metrics, shared by gateways and replicas. */
import type { Meter } from '#base/io/meter.ts'
import { createRetryCounter } from '#ethereum/rpc/server/retry-metrics.ts'

/** Reasons for which the server closes a WebSocket. */
const CLOSE_REASONS = ['slow', 'missed', 'failed', 'draining', 'malformed'] as const
export type CloseReason = (typeof CLOSE_REASONS)[number]

export type EventMetrics = ReturnType<typeof createEventMetrics>

/** Declares the WebSocket and subscription metrics on `meter`, and returns their instruments. */
export function createEventMetrics(meter: Meter) {
  return {
    countRetry: createRetryCounter(meter),
    connections: meter.additiveGauge('drover_websocket_connections', 'Open WebSocket connections.'),
    disconnects: meter.counter(
      'drover_websocket_disconnects_total',
      'WebSocket connections closed by the server, by reason.',
      {
        reason: CLOSE_REASONS,
      },
    ),
    subscriptions: meter.additiveGauge('drover_subscription_active', 'Active subscriptions to chain events.'),
    notifications: meter.counter(
      'drover_subscription_notifications_total',
      'Subscription notifications sent.',
    ),
  }
}
