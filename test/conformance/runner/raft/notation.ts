/** Converts between our Raft values and the notation of etcd's test files. */
import type { Effects, StoredEvent } from '#cluster/control/raft/effects.ts'
import { type Membership, type RoleAssignment, memberRoleOf } from '#cluster/control/raft/membership.ts'
import type { Body, Entry, EntryId, Message, SnapshotMetadata } from '#cluster/control/raft/messages.ts'
import { isWindowFull, type Progress, type Window } from '#cluster/control/raft/progress.ts'

const MEMBER_ROLES: Record<string, RoleAssignment['as']> = { v: 'voter', l: 'learner', r: 'removed' }
const FLOWS = { probing: 'StateProbe', streaming: 'StateReplicate', snapshot: 'StateSnapshot' }
export const ROLES = {
  follower: 'StateFollower',
  preCandidate: 'StatePreCandidate',
  candidate: 'StateCandidate',
  leader: 'StateLeader',
}
const MESSAGES = {
  vote: 'MsgVote',
  preVote: 'MsgPreVote',
  voteReply: 'MsgVoteResp',
  preVoteReply: 'MsgPreVoteResp',
  append: 'MsgApp',
  appended: 'MsgAppResp',
  mismatch: 'MsgAppResp',
  heartbeat: 'MsgHeartbeat',
  heartbeatReply: 'MsgHeartbeatResp',
  snapshot: 'MsgSnap',
  timeoutNow: 'MsgTimeoutNow',
  readIndex: 'MsgReadIndex',
  readIndexReply: 'MsgReadIndexResp',
} satisfies Record<Body['kind'], string>

/** Parses role assignments such as `v1 l2 r3`. An update (`u4`) changes no role. */
export function parseRoleAssignments(text: string): RoleAssignment[] {
  return [...text.matchAll(/([vlr])(\d+)/g)].map(([, code = '', id]) => ({
    id: Number(id),
    as: MEMBER_ROLES[code] as RoleAssignment['as'],
  }))
}

/** Formats a log entry. The data of a membership change is its notation. */
export function entryText({ term, index, data, change }: Entry): string {
  return `${term}/${index} ${change === undefined ? `EntryNormal ${JSON.stringify(data)}` : data || 'EntryConfChangeV2'}`
}

export function entriesText(entries: readonly Entry[]): string {
  const texts = entries.map(entryText)
  return texts.length === 1 ? ` Entries:[${texts[0]}]` : listText('Entries', texts)
}

export function listText(name: string, items: readonly string[]): string {
  return items.length === 0 ? '' : ` ${name}:[\n${items.join('\n')}\n]`
}

export function messageText({ from, to, term, body }: Message): string {
  return `${from}->${to} ${MESSAGES[body.kind]} Term:${term} ${bodyText(body)}`
}

function bodyText(body: Body): string {
  switch (body.kind) {
    case 'vote':
    case 'preVote':
      return logText(body.last)
    case 'voteReply':
    case 'preVoteReply':
      return `${logText()}${body.isGranted ? '' : ' Rejected (Hint: 0)'}`
    case 'append':
      return `${logText(body.previous)}${field('Commit', body.commit)}${entriesText(body.entries)}`
    case 'appended':
      return `Log:0/${body.index}`
    case 'mismatch':
      return `Log:${body.hint.term}/${body.index} Rejected (Hint: ${body.hint.index})`
    case 'heartbeat':
      return `${logText()}${field('Commit', body.commit)}`
    case 'snapshot':
      return `${logText()}${attached(body.mark)}`
    default:
      return logText()
  }
}

export function writeText(id: number, { hardState, entries, install }: Effects): string {
  const { term = 0, commit = 0, vote = 0 } = hardState ?? {}
  const what = `${field('Commit', commit)}${field('Vote', vote)}${entriesText(entries)}${attached(install)}`
  return `${id}->AppendThread MsgStorageAppend Term:${term} ${logText()}${what}`
}

export function receiptText(id: number, { term, last, installed }: StoredEvent): string {
  return `AppendThread->${id} MsgStorageAppendResp Term:${term} ${logText(last)}${attached(installed)}`
}

export function effectsLines({ hardState: hard, entries, install, apply }: Effects): string[] {
  return [
    ...(hard ? [`HardState Term:${hard.term}${field('Vote', hard.vote)} Commit:${hard.commit}`] : []),
    ...section('Entries:', entries.map(entryText)),
    ...(install ? [`Snapshot ${markText(install)}`] : []),
    ...section('CommittedEntries:', apply.map(entryText)),
  ]
}

export function section(title: string, lines: readonly string[]): string[] {
  return lines.length === 0 ? [] : [title, ...lines]
}

export function progressLines(
  all: ReadonlyMap<number, Progress>,
  membership: Membership,
  window?: Window,
): string[] {
  return [...all].map(([id, progress]) => {
    const { flow, match, next, isPaused, isActive } = progress
    const full = window && isWindowFull(progress, window) ? '[full]' : ''
    return spaced(
      `${id}: ${FLOWS[flow.kind]} match=${match} next=${next}`,
      memberRoleOf(membership, id) === 'learner' && 'learner',
      flow.kind === 'snapshot' ? `paused pendingSnap=${flow.index}` : isPaused && 'paused',
      !isActive && 'inactive',
      flow.kind === 'streaming' && flow.inFlight.length > 0 && `inflight=${flow.inFlight.length}${full}`,
    )
  })
}

export function membershipText(membership: Membership): string {
  const { voters, outgoing, learners, demoted } = listsOf(membership)
  return spaced(
    `voters=(${voters})${outgoing && `&&(${outgoing})`}`,
    learners && `learners=(${learners})`,
    demoted && `learners_next=(${demoted})`,
    membership.leavesByItself && 'autoleave',
  )
}

function markText({ index, term, membership }: SnapshotMetadata): string {
  const { voters, outgoing, learners, demoted } = listsOf(membership)
  const lists = `Voters:[${voters}] VotersOutgoing:[${outgoing}] Learners:[${learners}] LearnersNext:[${demoted}]`
  return `Index:${index} Term:${term} ConfState:${lists} AutoLeave:${membership.leavesByItself}`
}

function listsOf({ voters, outgoing, learners }: Membership) {
  return {
    voters: voters.join(' '),
    outgoing: outgoing.join(' '),
    learners: learners.filter((id) => !outgoing.includes(id)).join(' '),
    demoted: learners.filter((id) => outgoing.includes(id)).join(' '),
  }
}

const spaced = (...words: (string | false)[]): string => words.filter(Boolean).join(' ')
const attached = (mark?: SnapshotMetadata): string => (mark ? `\nSnapshot: ${markText(mark)}` : '')
const logText = (id?: EntryId): string => `Log:${id?.term ?? 0}/${id?.index ?? 0}`
const field = (name: string, value: number): string => (value === 0 ? '' : ` ${name}:${value}`)
