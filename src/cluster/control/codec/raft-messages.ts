/**
 * Encodes and validates the messages between members of the control store: Raft messages, and the manifest
 * that accompanies a snapshot.
 */
import * as v from 'valibot'
import { Fault } from '#base/lib/fault.ts'
import { findProblem, integer, matching, strictVariants } from '#base/lib/schema.ts'
import type { Body, Message, SnapshotMetadata } from '#cluster/control/raft/messages.ts'
import { withData, withoutData } from './entries.ts'
import { type ControlFrame, ONE_WAY_ID } from './frame.ts'

export interface MemberAddress {
  readonly id: number
  readonly address: string
}

export interface SnapshotFile {
  readonly name: string
  readonly bytes: number
}

/** Describes a snapshot of the control store, and lists its files. */
export interface Manifest {
  /** The last entry that the snapshot covers, and the membership at that entry. */
  readonly mark: SnapshotMetadata
  readonly revision: number
  /** The address of every member, including removed ones, so that no id is ever reused. */
  readonly addresses: readonly MemberAddress[]
  /**
   * The files in the order in which they are restored: one with all rows, and then the *increments*, which
   * each have the rows that changed since the file before. The order never depends on names or directory
   * listings.
   */
  readonly files: readonly SnapshotFile[]
}

export interface PeerMessage {
  readonly message: Message
  /** The sender's address, once the sender has learned it. */
  readonly address: string | undefined
  readonly manifest?: Manifest
}

/**
 * Valid snapshot file names. The pattern keeps a name sent by another member from escaping the data
 * directory.
 */
export const SNAPSHOT_NAME = /^snapshot-\d{1,16}-[0-9a-f]{16}\.(full|increment)$/
export const addressShape = matching(
  'HOST:PORT or unix:PATH',
  /^([\w.:[\]-]{1,180}:[1-9]\d{0,4}|unix:[!-~]{1,180})$/,
)
export const assignmentFields = { id: integer(1), as: v.picklist(['voter', 'learner', 'removed']) }

const count = integer()
const flag = v.boolean()
const time = v.pipe(v.number(), v.finite('must be finite'))
const idFields = { index: count, term: count }
const entryId = v.strictObject(idFields)
const ids = v.array(integer(1))

const mark = v.strictObject({
  ...idFields,
  membership: v.strictObject({ voters: ids, outgoing: ids, learners: ids, leavesByItself: flag }),
})
const change = v.strictObject({
  transition: v.picklist(['direct', 'through', 'enter', 'leave']),
  assignments: v.array(v.strictObject(assignmentFields)),
})
const entry = v.strictObject({
  ...idFields,
  data: v.literal(''),
  change: v.optional(change),
})

const voteFields = { last: entryId, isTransfer: flag }
const voteReplyFields = { isGranted: flag, last: entryId, committed: entryId }
const body = strictVariants<Body['kind']>({
  append: { previous: entryId, entries: v.array(entry), commit: count },
  appended: { index: count },
  mismatch: { index: count, hint: entryId },
  heartbeat: { commit: count, round: count, sentMs: time, cause: v.picklist(['tick', 'read']) },
  heartbeatReply: { round: count, leaseUntilMs: time, cause: v.picklist(['tick', 'read']) },
  vote: voteFields,
  preVote: voteFields,
  voteReply: voteReplyFields,
  preVoteReply: voteReplyFields,
  snapshot: { mark },
  timeoutNow: {},
  readIndex: { id: count },
  readIndexReply: { id: count, index: count },
})

const manifest = v.strictObject({
  mark,
  revision: count,
  addresses: v.array(v.strictObject({ id: integer(1), address: addressShape })),
  files: v.array(v.strictObject({ name: matching('the name of a snapshot', SNAPSHOT_NAME), bytes: count })),
})

const peerMessageShape = v.strictObject({
  message: v.strictObject({ from: integer(1), to: integer(1), term: count, body }),
  address: v.optional(addressShape),
  manifest: v.optional(manifest),
})

/** Encodes a message. The data of appended entries travels in the frame's `lines`, one for each entry. */
export function encodePeerMessage(peerMessage: PeerMessage): ControlFrame {
  const { body } = peerMessage.message
  if (body.kind !== 'append') return { id: ONE_WAY_ID, content: peerMessage }

  const { entries, lines } = withoutData(body.entries)
  return { id: ONE_WAY_ID, content: withBody(peerMessage, { ...body, entries }), lines }
}

/**
 * Decodes and validates a message from another member.
 *
 * @param sender the member id from the connection's handshake
 * @throws Fault handshake/protocol
 */
export function decodePeerMessage(
  { content, lines = [] }: ControlFrame,
  sender: number | undefined,
): PeerMessage {
  const problem = findProblem(peerMessageShape, content)
  if (problem !== undefined) throw malformed(problem)

  const peerMessage = content as PeerMessage
  const { from, body } = peerMessage.message
  if (from !== sender) throw malformed(' has a sender that does not match the handshake')
  if ((body.kind === 'snapshot') !== (peerMessage.manifest !== undefined))
    throw malformed(' must carry a manifest if and only if it is a snapshot')

  if (body.kind !== 'append') return peerMessage
  const hasGap = body.entries.some(({ index }, i) => index !== body.previous.index + 1 + i)
  if (hasGap || lines.length !== body.entries.length) throw malformed(' lacks an entry or its data')
  return withBody(peerMessage, { ...body, entries: withData(body.entries, lines) })
}

function withBody(peerMessage: PeerMessage, body: Body): PeerMessage {
  return { ...peerMessage, message: { ...peerMessage.message, body } }
}

function malformed(what: string): Fault {
  return new Fault('handshake/protocol', `Raft message${what}`)
}
