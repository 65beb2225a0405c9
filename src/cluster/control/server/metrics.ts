/** Metrics of a control store member. */
import type { RenderMetrics, ScrapableMeter } from '#base/io/meter.ts'
import { totalBytes } from './disk/snapshots.ts'
import type { Member } from './member/member.ts'

/** Declares a member's gauges, and returns a function that updates them and renders all metrics. */
export function createControlMetrics(member: Member, meter: ScrapableMeter): RenderMetrics {
  const leader = meter.gauge(
    'drover_control_leader_id',
    'Raft leader ID, as seen by this member, or 0 if there is none.',
  )
  const term = meter.gauge('drover_control_term', 'Raft term, which increases with each election.')
  const applied = meter.gauge(
    'drover_control_applied_index',
    'Raft applied index: the last log entry that this member has applied.',
  )
  const size = meter.gauge('drover_control_size_bytes', 'Control store size, by component.', {
    component: ['keys', 'live', 'journal', 'snapshot'],
  })

  return () => {
    const { raft, store, dataDir } = member
    leader.set(raft.leader)
    term.set(raft.term)
    applied.set(raft.log.applied)

    size.set(store.bytes, { component: 'keys' })
    size.set(totalBytes(store.tables), { component: 'live' })
    size.set(totalBytes(dataDir.journal.log.segments()), { component: 'journal' })
    size.set(totalBytes(dataDir.snapshots.manifest.files), { component: 'snapshot' })
    return meter.render()
  }
}
