/**
 * Linearizable reads that bypass the Raft log: ReadIndex and lease reads (Raft thesis §6.4).
 *
 * A leader's commit index covers every completed write if the leader has committed in its term and no newer
 * leader exists. The leader knows that none exists once a quorum has acknowledged a *round* of heartbeats
 * that it sent after the read arrived. If clock drift is bounded, it also knows that while it holds a
 * *lease*: a quorum's promise to elect no other leader before a certain time.
 */
import { type MemberId, reachedByQuorum } from './membership.ts'
import type { BodyOf } from './messages.ts'
import { type Leader, type Raft, send } from './state.ts'

/** Starts a new heartbeat round, and sends its heartbeat to every other member. */
export function sendHeartbeats(
  raft: Raft,
  leader: Leader,
  { sentMs, cause }: Pick<BodyOf<'heartbeat'>, 'sentMs' | 'cause'>,
): void {
  const round = ++leader.round
  if (cause === 'tick') leader.ticksSinceHeartbeat = 0

  for (const [id, progress] of leader.progress) {
    if (id === raft.options.id) continue
    // Cap the commit index at `match`, the last entry that the member is known to share with this leader.
    // Above it, the member may still hold another leader's entries.
    progress.sentCommit = Math.min(progress.match, raft.log.commit)
    send(raft, id, { kind: 'heartbeat', commit: progress.sentCommit, round, sentMs, cause })
  }
}

/**
 * Starts a ReadIndex round. Drops the read if this member is not the leader or too many reads wait, so the
 * caller must be prepared to retry.
 */
export function beginRead(
  raft: Raft,
  read: { readonly from: MemberId; readonly id: number },
  nowMs: number,
): void {
  const { role: leader } = raft
  if (leader.kind !== 'leader' || leader.reads.length >= raft.options.waitingReadsMax) return

  sendHeartbeats(raft, leader, { sentMs: nowMs, cause: 'read' })
  leader.reads.push({ ...read, round: leader.round })
  releaseReads(raft, leader)
}

/**
 * Confirms the waiting reads whose heartbeat round a quorum has acknowledged, at the current commit index.
 */
export function releaseReads(raft: Raft, leader: Leader): void {
  if (leader.reads.length === 0 || !hasCommittedInTerm(raft)) return

  const confirmed = confirmedByQuorum(raft, leader, 'round')
  const index = raft.log.commit
  for (const { from, id } of leader.reads.filter(({ round }) => round <= confirmed)) {
    if (from === raft.options.id) raft.out.reads.push({ id, index })
    else send(raft, from, { kind: 'readIndexReply', id, index })
  }

  leader.reads = leader.reads.filter(({ round }) => round > confirmed)
}

/**
 * Returns the index at which a read may be served without a round trip, or undefined if this member holds no
 * leader lease. A leader that has told another member to start an election (`timeoutNow`) holds none for the
 * rest of its term, because that message may arrive at any time.
 *
 * @param nowMs a clock reading taken after the read arrived
 */
export function leasedIndex(raft: Raft, nowMs: number): number | undefined {
  const { role: leader } = raft
  if (leader.kind !== 'leader' || leader.hasSentTimeoutNow || !hasCommittedInTerm(raft)) return undefined
  return nowMs < confirmedByQuorum(raft, leader, 'leaseUntilMs') ? raft.log.commit : undefined
}

function hasCommittedInTerm({ log, term }: Raft): boolean {
  return log.termAt(log.commit) === term
}

/** Returns the highest round or lease end that a quorum has acknowledged. The leader itself always counts. */
function confirmedByQuorum(raft: Raft, leader: Leader, field: 'round' | 'leaseUntilMs'): number {
  return reachedByQuorum(raft.membership, (id) =>
    id === raft.options.id ? Number.POSITIVE_INFINITY : (leader.progress.get(id)?.[field] ?? 0),
  )
}
