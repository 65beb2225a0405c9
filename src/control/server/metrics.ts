/** What a member shows at `/metrics`. */
import type { MeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { totalBytes } from './disk/snapshots.ts'
import type { Member } from './member/member.ts'

/** Gives a function that reads the member and renders all meters. */
export function controlMetrics(member: Member, meter: MeterRegistry): () => string {
  const leader = meter.gauge('drover_control_leader', 'id of the leader that this member knows; 0 for none')
  const term = meter.gauge('drover_control_term', 'the term of Raft; it rises with each election')
  const applied = meter.gauge('drover_control_applied_index', 'the last entry that this member has applied')
  const size = meter.gauge('drover_control_size_bytes', 'size of the control store by part', {
    part: ['keys', 'live', 'journal', 'snapshot'],
  })
  return () => {
    const { raft, store, folder } = member
    leader.set(raft.leader)
    term.set(raft.term)
    applied.set(raft.log.applied)
    size.set(store.bytes, { part: 'keys' })
    size.set(totalBytes(store.tables), { part: 'live' })
    size.set(totalBytes(folder.journal.log.segments()), { part: 'journal' })
    size.set(totalBytes(folder.snapshots.manifest.files), { part: 'snapshot' })
    return meter.render()
  }
}
