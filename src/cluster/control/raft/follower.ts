/**
 * Raft follower: handles appends, heartbeats and snapshots from the leader of the current term (Raft paper
 * §5.3, §7).
 */
import { assert } from '#base/lib/assert.ts'
import { Log } from './log.ts'
import type { MemberId } from './membership.ts'
import type { Body, BodyOf } from './messages.ts'
import { become, type Raft, send } from './state.ts'

export function onLeaderMessage(
  raft: Raft,
  leader: MemberId,
  body: BodyOf<'append' | 'heartbeat' | 'snapshot'>,
): void {
  assert(raft.role.kind !== 'leader', 'a term must have only one leader')
  if (raft.role.kind !== 'follower') become(raft, { kind: 'follower' })
  raft.leader = leader
  raft.elapsedTicks = 0

  if (body.kind === 'append') send(raft, leader, onAppend(raft, body))
  else if (body.kind === 'heartbeat') send(raft, leader, onHeartbeat(raft, body))
  else send(raft, leader, onSnapshot(raft, body))
}

/**
 * Appends the leader's entries if the log has the entry that precedes them. Otherwise replies with a hint at where
 * the two logs may match. If the append begins among the committed entries, it only reports the commit index.
 */
function onAppend({ log }: Raft, { previous, entries, commit }: BodyOf<'append'>): Body {
  if (previous.index < log.commit) return { kind: 'appended', index: log.commit }
  if (!log.has(previous))
    return { kind: 'mismatch', index: previous.index, hint: log.lastPossibleMatch(previous) }

  // Skip the entries that the log already has, because a delayed append must not truncate those of a newer
  // one.
  for (const entry of entries) if (!log.has(entry)) log.put(entry)

  const index = previous.index + entries.length
  log.commitTo(Math.min(commit, index))
  return { kind: 'appended', index }
}

/**
 * Acknowledges a heartbeat, and promises the leader to elect no other one before `leaseUntilMs`, a time on
 * the leader's clock. This member keeps the promise by counting down `leaseTicks`.
 */
function onHeartbeat(raft: Raft, { commit, round, sentMs, cause }: BodyOf<'heartbeat'>): Body {
  raft.log.commitTo(commit)
  raft.leaseTicks = raft.options.electionTicks
  return { kind: 'heartbeatReply', round, cause, leaseUntilMs: sentMs + raft.options.leaseMs }
}

function onSnapshot(raft: Raft, { mark }: BodyOf<'snapshot'>): Body {
  // If the log already has the snapshot's last entry, commit up to it instead of installing the snapshot. The
  // later entries must stay, because the leader may have counted them towards a quorum.
  if (raft.log.has(mark)) raft.log.commitTo(mark.index)

  if (mark.index > raft.log.commit) {
    raft.log = new Log(mark, [])
    raft.membership = mark.membership
    raft.snapshot = mark
    raft.out.install = mark
    raft.isInstalling = true
  }

  return { kind: 'appended', index: raft.log.commit }
}
