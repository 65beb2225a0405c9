/** Raft event orderings that the simulator hits too rarely. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { raftOptionsOf, defaultSettings } from '#cluster/control/server/settings.ts'
import { type StoredEvent, takeEffects } from './effects.ts'
import { NO_MEMBERS } from './membership.ts'
import type { Body } from './messages.ts'
import { propose } from './proposals.ts'
import { step } from './raft.ts'
import { createRaft, type RaftOptions } from './state.ts'

const membership = { ...NO_MEMBERS, voters: [1, 2, 3] }
const id = (index: number, term = 1) => ({ index, term })
const entry = (index: number, term = 1) => ({ ...id(index, term), data: '' })

/** Returns member 1, just started in term 1 with the uncommitted entries 2 to 4. */
function started(options: Partial<RaftOptions> = { leaseMs: 0, hasPreVote: false }) {
  const raft = createRaft(
    { ...raftOptionsOf({ ...defaultSettings, id: 1, electionMs: 150 }), ...options },
    {
      hardState: { term: 1, vote: 0, commit: 1 },
      snapshot: { ...id(1), membership },
      entries: [entry(2), entry(3), entry(4)],
    },
  )
  const receive = (from: number, term: number, body: Body) => {
    step(raft, { kind: 'received', message: { from, to: 1, term, body } }, 0)
    return takeEffects(raft)
  }
  const grant = (from: number, last: number) =>
    receive(from, 2, { kind: 'voteReply', isGranted: true, last: id(last), committed: id(1) })
  return { raft, receive, grant }
}

test('a follower commits no further than the last entry of the append', () => {
  const { receive } = started()
  assert.deepEqual(
    receive(2, 2, { kind: 'append', previous: id(1), entries: [entry(2)], commit: 4 })?.apply,
    [entry(2)],
  )
})

test('a late snapshot does not drop the entries after it', () => {
  const { raft, receive } = started()
  receive(2, 1, { kind: 'snapshot', mark: { ...id(3), membership } })
  assert.deepEqual([raft.log.commit, raft.log.lastIndex], [3, 4])
})

test('a candidate ignores a vote for the longer log of its previous incarnation', () => {
  const { raft, grant } = started()
  step(raft, { kind: 'campaign' }, 0)
  grant(1, 4)
  grant(2, 5)
  assert.equal(raft.role.kind, 'candidate')
  grant(2, 4)
  assert.equal(raft.role.kind, 'leader')
})

test('a candidate with a majority waits for its own vote, which proves that its term is durable', () => {
  const { raft, grant } = started()
  step(raft, { kind: 'campaign' }, 0)
  grant(2, 4)
  grant(3, 4)
  assert.equal(raft.role.kind, 'candidate')
  grant(1, 4)
  assert.equal(raft.role.kind, 'leader')
})

test('an entry that was replaced and put back is applied only after its last write', () => {
  const { raft, receive } = started()
  const put = (term: number, its: number, commit: number) =>
    receive(2, term, { kind: 'append', previous: id(4), entries: [entry(5, its)], commit })
      ?.receipt as StoredEvent
  const applied = [put(1, 1, 1), put(2, 2, 1), put(3, 1, 5)].map((receipt) => {
    step(raft, receipt, 0)
    return takeEffects(raft)?.apply
  })
  assert.deepEqual(applied, [undefined, undefined, [entry(5)]])
})

test('a member that has just started does not vote, because a leader lease may depend on it', () => {
  const { raft, receive } = started({})
  const votes = Array.from({ length: defaultSettings.electionTicks }, () => {
    step(raft, { kind: 'tick', chance: 0.9 }, 0)
    receive(2, 2, { kind: 'vote', last: id(4), isTransfer: false })
    return raft.vote
  })
  assert.deepEqual(votes.slice(-2), [0, 2])
})

test('a member does not campaign before it has applied a committed change', () => {
  const { raft, receive } = started()
  receive(2, 1, {
    kind: 'append',
    previous: id(4),
    entries: [{ ...entry(5), change: { transition: 'enter', assignments: [] } }],
    commit: 5,
  })
  receive(2, 1, { kind: 'timeoutNow' })
  assert.equal(raft.role.kind, 'follower')
})

test('propose returns full while too many bytes are uncommitted', () => {
  const { raft, receive, grant } = started({ leaseMs: 0, hasPreVote: false, uncommittedBytesMax: 100 })
  step(raft, { kind: 'campaign' }, 0)
  for (const voter of [1, 2]) grant(voter, 4)
  const large = { data: 'x'.repeat(100) }
  assert.deepEqual([propose(raft, large), propose(raft, large)], [6, 'full'])
  for (const voter of [1, 2]) receive(voter, 2, { kind: 'appended', index: 6 })
  step(raft, { kind: 'applied', index: 6 }, 0)
  assert.equal(propose(raft, large), 7)
})

test('a leader resends an append only after periodic heartbeats, not read heartbeats', () => {
  const { raft, receive, grant } = started()
  step(raft, { kind: 'campaign' }, 0)
  for (const voter of [1, 2]) grant(voter, 4)
  const sent = (cause: 'read' | 'tick') =>
    receive(3, 2, { kind: 'heartbeatReply', round: 1, leaseUntilMs: 0, cause })?.send.length
  assert.deepEqual([sent('read'), sent('tick')], [undefined, 1])
})
