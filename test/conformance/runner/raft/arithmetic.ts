/**
 * Runs etcd's data-driven tests for quorums and membership changes. Their output is compared byte for byte.
 */
import {
  applyMembershipChange,
  type MembershipChangeError,
  type MembershipChange,
  membersOf,
  NO_MEMBERS,
  reachedByQuorum,
  tally,
} from '#cluster/control/raft/membership.ts'
import { type Progress, progressForMembers } from '#cluster/control/raft/progress.ts'
import { type Case, valuesOf } from './cases.ts'
import { membershipText, progressLines, parseRoleAssignments } from './notation.ts'

const OUTCOMES = { won: 'VoteWon', lost: 'VoteLost', open: 'VotePending' }
const REJECTIONS = {
  joint: 'config is already joint',
  notJoint: "can't leave a non-joint config",
  noOldVoter: "can't make a zero-voter config joint",
  noVoter: 'removed all voters',
  severalVoters: 'more than one voter changed without entering joint config',
} satisfies Record<MembershipChangeError, string>
export const TRANSITIONS: Record<string, MembershipChange['transition']> = {
  simple: 'direct',
  'enter-joint': 'enter',
  'leave-joint': 'leave',
}

export function playQuorum(one: Case): string[] {
  const idsOf = (name: string): number[] => valuesOf(one, name).map(Number).filter(Number.isInteger)
  const halves = { voters: idsOf('cfg'), outgoing: idsOf('cfgj') }
  const ids = [...new Set([...halves.voters, ...halves.outgoing])]
  const reported = valuesOf(one, one.verb === 'vote' ? 'votes' : 'idx').flatMap((word, i) =>
    word === '_' ? [] : [[ids[i] ?? 0, word] as const],
  )
  if (one.verb === 'vote')
    return [OUTCOMES[tally(halves, new Map(reported.map(([id, word]) => [id, word === 'y'])))]]
  const indexes = new Map(reported.map(([id, word]) => [id, Number(word)]))
  const indexOf = (id: number): number => indexes.get(id) ?? 0
  const committed = String(reachedByQuorum(halves, indexOf)).replace('Infinity', '∞')
  if (ids.length === 0) return [`<empty majority quorum>${committed}`]
  ids.sort((a, b) => a - b)
  const rows = ids.map((id) => {
    const lower = ids.filter((other) => indexOf(other) < indexOf(id)).length
    const bar = indexes.has(id) ? `${'x'.repeat(lower)}>` : '?'
    return `${bar.padEnd(ids.length + 1)} ${String(indexOf(id)).padStart(5)}    (id=${id})`
  })
  return [`${' '.repeat(ids.length)}    idx`, ...rows, committed]
}

/** The log grows by one entry with each command. */
export function createChangePlayer(): (one: Case) => string[] {
  let membership = NO_MEMBERS
  let progress = new Map<number, Progress>()
  let lastIndex = -1
  return (one) => {
    lastIndex++
    const transition = valuesOf(one, 'autoleave')[0] === 'true' ? 'through' : TRANSITIONS[one.verb]
    if (transition === undefined) throw new Error('unknown command')
    const after = applyMembershipChange(membership, {
      transition,
      assignments: parseRoleAssignments(one.input),
    })
    if (after === 'joint' && transition === 'direct')
      return ["can't apply simple config change in joint config"]
    if (typeof after === 'string') return [REJECTIONS[after]]
    membership = after
    progress = progressForMembers(progress, membersOf(membership), lastIndex)
    return [membershipText(membership), ...progressLines(progress, membership)]
  }
}
