/** What a member of the overlay counts. */
import type { Meter } from '#io/meter.ts'

export type MemberMetrics = ReturnType<typeof createMemberMetrics>

export function createMemberMetrics(meter: Meter) {
  return {
    neighbours: meter.gauge('drover_member_neighbours', 'links of this process in the overlay'),
    known: meter.gauge('drover_member_known', 'members that this process knows, by health', {
      health: ['alive', 'failing', 'left'],
    }),
    sent: meter.counter('drover_member_sent_bytes_total', 'bytes of frames sent in the overlay'),
    votes: meter.counter(
      'drover_member_votes_total',
      'votes against members that this process could not reach',
    ),
    copies: meter.counter(
      'drover_member_copies_total',
      'full copies of all facts that this process took from a peer',
    ),
    late: meter.counter('drover_member_late_answers_total', 'answers that came after the end of their query'),
  }
}
