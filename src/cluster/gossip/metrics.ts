/** Metrics of a gossip member. */
import type { Meter } from '#base/io/meter.ts'

export const GOSSIP_CONDITIONS = ['member/unreachable'] as const

export type MemberMetrics = ReturnType<typeof createMemberMetrics>

/** Declares a gossip member's metrics on `meter`, and returns their instruments. */
export function createMemberMetrics(meter: Meter) {
  return {
    neighbours: meter.gauge(
      'drover_gossip_neighbours',
      'Gossip neighbours: the size of the HyParView active view.',
    ),
    members: meter.gauge('drover_gossip_members', 'Known members, by health.', {
      health: ['alive', 'failing', 'left'],
    }),
    condition: meter.gauge('drover_gossip_condition', 'Health conditions of any process: 1 while active.', {
      code: GOSSIP_CONDITIONS,
    }),
    sentBytes: meter.counter('drover_gossip_sent_bytes_total', 'Gossip bytes sent.'),
    failureVotes: meter.counter(
      'drover_gossip_failure_votes_total',
      'Failure votes, cast against members that this process could not reach.',
    ),
    fullSyncs: meter.counter(
      'drover_gossip_full_syncs_total',
      'Full membership syncs, fetched from a peer for anti-entropy.',
    ),
    lateResponses: meter.counter(
      'drover_gossip_late_responses_total',
      'Late query responses: those that arrived after the query had ended.',
    ),
  }
}
