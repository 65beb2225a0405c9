/** What members of the control store tell each other: Raft's messages, and the manifest beside a snapshot. */
import { Fault } from '#lib/fault.ts'
import type { Body, Message, SnapshotMark } from '#control/raft/messages.ts'
import { withData, withoutData } from './entries.ts'
import { type ControlFrame, TOLD } from './frame.ts'
import { is, list, matching, oneOf, optional, record, variants, whole } from './shape.ts'

export interface MemberAddress {
  readonly id: number
  readonly address: string
}

export interface SnapshotFile {
  readonly name: string
  readonly bytes: number
}

export interface Manifest {
  readonly mark: SnapshotMark
  readonly revision: number
  /** Of removed members too, so that no id is used twice. */
  readonly addresses: readonly MemberAddress[]
  /** A full one, then increments, in the order of a restore. Names and folder listings never decide it. */
  readonly files: readonly SnapshotFile[]
}

export interface Letter {
  readonly message: Message
  /** Of the sender, once it knows it. */
  readonly address: string | undefined
  readonly manifest?: Manifest
}

/** A name from another member can therefore not leave the folder. */
export const SNAPSHOT_NAME = /^snapshot-\d{1,16}-[0-9a-f]{16}\.(full|increment)$/
export const addressShape = matching(
  'HOST:PORT or unix:PATH',
  /^([\w.:[\]-]{1,180}:[1-9]\d{0,4}|unix:[!-~]{1,180})$/,
)
export const seatFields = { id: whole(1), as: oneOf('voter', 'learner', 'removed') }

const count = whole()
const flag = oneOf(true, false)
const time = is('a number', Number.isFinite)
const idFields = { index: count, term: count }
const entryId = record(idFields)
const ids = list(whole(1))
const mark = record({
  ...idFields,
  membership: record({ voters: ids, outgoing: ids, learners: ids, leavesByItself: flag }),
})
const change = record({ way: oneOf('direct', 'through', 'enter', 'leave'), seats: list(record(seatFields)) })
const entry = record({
  ...idFields,
  data: oneOf(''),
  change: optional(change),
})
const voteFields = { last: entryId, isTransfer: flag }
const voteReplyFields = { isGranted: flag, last: entryId, committed: entryId }
const body = variants<Body['kind']>({
  vote: voteFields,
  preVote: voteFields,
  voteReply: voteReplyFields,
  preVoteReply: voteReplyFields,
  append: { previous: entryId, entries: list(entry), commit: count },
  appended: { index: count },
  mismatch: { index: count, hint: entryId },
  heartbeat: { commit: count, round: count, sentMs: time, cause: oneOf('tick', 'read') },
  heartbeatReply: { round: count, loyalUntilMs: time, cause: oneOf('tick', 'read') },
  snapshot: { mark },
  timeoutNow: {},
  readIndex: { id: count },
  readIndexReply: { id: count, index: count },
})
const manifest = record({
  mark,
  revision: count,
  addresses: list(record({ id: whole(1), address: addressShape })),
  files: list(record({ name: matching('the name of a snapshot', SNAPSHOT_NAME), bytes: count })),
})
const letterShape = record({
  message: record({ from: whole(1), to: whole(1), term: count, body }),
  address: optional(addressShape),
  manifest: optional(manifest),
})

export function frameOf(letter: Letter): ControlFrame {
  const { body } = letter.message
  if (body.kind !== 'append') return { id: TOLD, content: letter }
  const { entries, lines } = withoutData(body.entries)
  return { id: TOLD, content: withBody(letter, { ...body, entries }), lines }
}

/** @param sender as its greeting named it. @throws Fault door/protocol */
export function readLetter({ content, lines = [] }: ControlFrame, sender: number | undefined): Letter {
  const wrong = letterShape(content)
  if (wrong !== undefined) throw malformed(wrong)
  const letter = content as Letter
  const { from, body } = letter.message
  if (from !== sender) throw malformed(' names another sender')
  if ((body.kind === 'snapshot') !== (letter.manifest !== undefined))
    throw malformed(' must have a manifest with a snapshot, and only then')
  if (body.kind !== 'append') return letter
  const hasGap = body.entries.some(({ index }, i) => index !== body.previous.index + 1 + i)
  if (hasGap || lines.length !== body.entries.length) throw malformed(' lacks an entry or its data')
  return withBody(letter, { ...body, entries: withData(body.entries, lines) })
}

function withBody(letter: Letter, body: Body): Letter {
  return { ...letter, message: { ...letter.message, body } }
}

function malformed(what: string): Fault {
  return new Fault('door/protocol', `a member's letter${what}`)
}
