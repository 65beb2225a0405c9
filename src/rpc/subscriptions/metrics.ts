/** What gateways and replicas count of WebSockets and subscriptions. */
import type { Meter } from '#io/meter.ts'

/** Why a WebSocket was closed at this end. */
const CLOSE_REASONS = ['slow', 'missed', 'failed', 'draining', 'malformed'] as const
export type CloseReason = (typeof CLOSE_REASONS)[number]

export type EventMetrics = ReturnType<typeof createEventMetrics>

export function createEventMetrics(meter: Meter) {
  return {
    sockets: meter.gauge('drover_events_sockets', 'Open WebSockets of users.'),
    closed: meter.counter(
      'drover_events_sockets_closed_total',
      'WebSockets that were closed here, by reason.',
      {
        reason: CLOSE_REASONS,
      },
    ),
    subscriptions: meter.gauge('drover_events_subscriptions', 'Subscriptions that get events of the chain.'),
    events: meter.counter('drover_events_told_total', 'Events given to subscriptions.'),
  }
}
