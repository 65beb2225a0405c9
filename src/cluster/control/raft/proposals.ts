/**
 * Proposes Raft entries, and handles them once the *driver*, the code that runs Raft, has applied them. A
 * membership change takes effect when it is applied, not when it is stored as in the Raft thesis (decision
 * 0022). It is therefore never undone, and only one may be in progress.
 */
import { bytesOf } from './log.ts'
import {
  applyMembershipChange,
  type MembershipChange,
  membersOf,
  NO_MEMBER,
  memberRoleOf,
} from './membership.ts'
import { progressForMembers } from './progress.ts'
import { advanceCommit, extendLog, fillWindow, type Proposal } from './replication.ts'
import { become, type Raft } from './state.ts'

/**
 * Appends an entry to the leader's log and starts replicating it. The entry may be lost if the leader is
 * deposed before it commits. A membership change that may not start now is replaced by an empty entry.
 *
 * @returns the entry's index; `notLeader` if this member is not the leader or is transferring leadership;
 *   `full` if too many bytes are uncommitted.
 */
export function propose(raft: Raft, proposal: Proposal): number | 'notLeader' | 'full' {
  const { role: leader, options, log } = raft
  if (leader.kind !== 'leader' || leader.successor !== NO_MEMBER || !leader.progress.has(options.id))
    return 'notLeader'
  if (leader.uncommittedBytes >= options.uncommittedBytesMax) return 'full'

  // Check a membership change here, unless the driver does. `applyMembershipChange` returns a string for an
  // invalid one, and the log has no change above `changeIndex`.
  const { change } = proposal
  const isAccepted =
    change === undefined ||
    options.changesCheckedBy === 'driver' ||
    // A change must be valid, and may start only after the previous one has been applied.
    (leader.changeIndex <= log.applied && typeof applyMembershipChange(raft.membership, change) !== 'string')

  extendLog(raft, leader, isAccepted ? proposal : { data: '' })
  return log.lastIndex
}

/** Records that the driver has applied the entries up to `index`, and enacts their membership changes. */
export function onApplied(raft: Raft, index: number): void {
  for (const entry of raft.log.between(raft.log.applied, index)) {
    raft.log.applied = entry.index
    if (raft.role.kind === 'leader' && entry.term === raft.term)
      raft.role.uncommittedBytes -= bytesOf([entry])
    if (entry.change !== undefined) changeMembership(raft, entry.change)
  }

  leaveJointIfDue(raft)
}

/**
 * Proposes the entry that ends joint consensus, if the membership is marked to leave it automatically, and
 * this member leads and has applied the last membership change.
 */
export function leaveJointIfDue(raft: Raft): void {
  const { role, membership, log } = raft
  if (role.kind === 'leader' && membership.leavesByItself && role.changeIndex <= log.applied)
    propose(raft, { data: '', change: { transition: 'leave', assignments: [] } })
}

function changeMembership(raft: Raft, change: MembershipChange): void {
  const membership = applyMembershipChange(raft.membership, change)
  if (typeof membership === 'string') return
  raft.membership = membership

  const { role: leader, options } = raft
  if (leader.kind !== 'leader') return
  leader.progress = progressForMembers(leader.progress, membersOf(membership), raft.log.lastIndex)
  if (memberRoleOf(membership, leader.successor) !== 'voter') leader.successor = NO_MEMBER

  if (memberRoleOf(membership, options.id) === 'voter') {
    // The new quorum may already have stored further entries, and new members need to be probed.
    advanceCommit(raft, leader)
    for (const [id, progress] of leader.progress) fillWindow(raft, id, progress)
  } else if (options.removedLeader === 'stepsDown') {
    become(raft, { kind: 'follower' })
  }
}
