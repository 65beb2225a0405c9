/**
 * Codec for the messages between the gateways of a group and their coordinator, each of which is one JSON
 * object. Most belong to the *head switch* protocol, with which all gateways move to the next head together.
 * This file also has the schema of the *head record*, the group's entry in the control store.
 *
 * A *term* is one gateway's time as the coordinator. A *round* is a numbered phase of a term, and the next
 * one begins whenever a head switch starts or ends.
 */
import * as v from 'valibot'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Handover, Term } from '#gateway/head/leases/coordinator.ts'
import type { Election } from '#gateway/head/leases/authority.ts'
import type {
  Heartbeat,
  Peer,
  TermPromise,
  ToCoordinator,
  ToHolder,
  Withdrawal,
} from '#gateway/head/leases/messages.ts'
import type { UsageReply, UsageReport } from '#gateway/rate-limit/group-limits.ts'
import { boundedString, integer, matching, parse, type Schema, strictVariants } from '#base/lib/schema.ts'

/** The size limit of one message. Only usage reports and their replies are longer than a few kilobytes. */
export const HEAD_SWITCH_MESSAGE_BYTES_MAX = 48 * 1024

/** A gateway's message to the coordinator, together with the sender's current view of its replicas and nodes. */
export interface FromGateway {
  /** The original sender. Another gateway may relay the message. */
  readonly from: Peer
  readonly message: ToCoordinator | TermPromise | Withdrawal | UsageReport
  /**
   * The position of the head that the sender could serve from its own replicas (`GroupHead.position`). A
   * coordinator that stays behind it resigns.
   */
  readonly ready: number | undefined
  /** The number of calls that would be in flight at a node if it served the sender's recent requests. */
  readonly load?: number
  /**
   * True if one of the sender's nodes has been ahead of the leased head for so long that the head should
   * follow it. A coordinator that reaches no such node resigns.
   */
  readonly isHeld?: boolean
  /** The feeds that the sender could serve. An operator's feed switch waits for all gateways. */
  readonly feeds: readonly ServableFeed[]
}

/** The coordinator's message to one gateway. Another gateway may relay it. */
export interface FromCoordinator {
  /** The id of the final recipient. */
  readonly to: string
  /**
   * A `Withdrawal` is a stopping voter's notice that it will start no term. The coordinator acknowledges it
   * by sending it back.
   */
  readonly message: ToHolder | Heartbeat | Transfer | Withdrawal | UsageReply
}

/**
 * Passes the coordinator's role to `record.holder`, without the control store (rule A9 in
 * `head/leases/README.md`).
 */
export interface Transfer extends Partial<Pick<Handover, 'held' | 'holders'>> {
  readonly kind: 'transfer'
  readonly record: HeadRecord
  /**
   * The sender's lease duration. The recipient must not issue longer leases, because the stored record may
   * not allow for them.
   */
  readonly leaseDurationMs: number
}

/** A feed that a gateway could serve from its own replicas. */
export interface ServableFeed {
  readonly feed: string
  /** Block number of the feed's head. */
  readonly head: number
}

/**
 * A gateway group's record in the control store: its term, coordinator, voters and members. No head switch
 * waits for it to be written, and a term needs no renewal.
 */
export interface HeadRecord extends Term, Election {
  /** The step of the term's round in which `voters` last changed. Absent in a record of an earlier build. */
  readonly votersStep?: number
  /** Set by a gateway that cannot reach the coordinator. A live coordinator clears it. */
  readonly isDoubted: boolean
  /** The gateways that have set `isDoubted` in this term, so that they find each other. The latest is last. */
  readonly doubters: readonly Doubter[]
}

/** A gateway that has marked the head record because it cannot reach the coordinator. */
export interface Doubter extends Peer {
  /** The number of gateways that would follow it, including itself. */
  readonly support: number
}

const block = v.strictObject({ number: integer(), hash: matching('a block hash', /^0x[0-9a-f]{64}$/) })
const head = v.strictObject({
  feed: boundedString(1, 512),
  position: integer(),
  step: v.optional(integer(1)),
  head: block,
  safe: block,
  finalized: block,
})
const term = v.pipe(v.number(), v.finite(), v.minValue(0))
const round = v.strictObject({ term, step: integer() })
const id = boundedString(1, 255)
const peer = v.strictObject({ id, address: boundedString(1, 512) })
const milliseconds = v.pipe(v.number(), v.finite())
const byAccount = v.array(v.strictTuple([v.string(), milliseconds]))

export const headRecordShape = v.strictObject({
  term,
  holder: v.optional(peer),
  voters: v.optional(v.array(peer)),
  votersStep: v.optional(integer()),
  doubters: v.optional(v.array(v.strictObject({ ...peer.entries, support: integer(1) }))),
  isDoubted: v.boolean(),
  leaseMsMax: integer(1),
  members: v.array(id),
  floor: head,
})

const transfer = {
  record: headRecordShape,
  leaseDurationMs: integer(1),
  held: v.optional(head),
  holders: v.optional(v.array(id)),
}
export const transferShape = v.strictObject({ kind: v.literal('transfer'), ...transfer })
export { peer as peerShape, term as termShape }

const fromGateway = v.strictObject({
  from: peer,
  ready: v.optional(integer()),
  load: v.optional(v.pipe(v.number(), v.finite(), v.minValue(0))),
  isHeld: v.optional(v.boolean()),
  feeds: v.array(v.strictObject({ feed: boundedString(1, 512), head: integer() })),
  message: strictVariants<FromGateway['message']['kind']>({
    request: { round, nonce: integer(1) },
    report: { round, nonce: integer(1), valid: v.optional(head), high: v.optional(head) },
    leave: {},
    withdrawal: { term },
    promise: { term, sentMs: milliseconds, forMs: milliseconds },
    usage: {
      gateway: id,
      sentMs: milliseconds,
      since: v.optional(v.strictObject({ coordinator: id, ms: milliseconds })),
      spentMs: byAccount,
      sockets: byAccount,
    },
  }),
})
const fromCoordinator = v.strictObject({
  to: id,
  message: strictVariants<FromCoordinator['message']['kind']>({
    lease: { round, head, nonce: integer(), forMs: integer() },
    close: { round, target: head },
    requestReport: { round },
    transfer,
    withdrawal: { term },
    heartbeat: {
      term,
      coordinator: peer,
      sentMs: milliseconds,
      roundTripMs: integer(),
      missing: v.array(id),
    },
    usageReply: {
      coordinator: id,
      nowMs: milliseconds,
      sentMs: milliseconds,
      refillMs: byAccount,
      sockets: byAccount,
    },
  }),
})

export function encodeHeadSwitch(message: FromGateway | FromCoordinator): Uint8Array {
  return utf8(JSON.stringify(message))
}

/**
 * Decodes a gateway's message to the coordinator.
 *
 * @throws Fault handshake/protocol if it is malformed
 */
export function decodeFromGateway(bytes: Uint8Array): FromGateway {
  return decode(bytes, fromGateway) as FromGateway
}

/**
 * Decodes the coordinator's message to a gateway.
 *
 * @throws Fault handshake/protocol if it is malformed
 */
export function decodeFromCoordinator(bytes: Uint8Array): FromCoordinator {
  return decode(bytes, fromCoordinator) as FromCoordinator
}

/** Parses and validates one message. Any failure becomes the fault handshake/protocol. */
function decode(bytes: Uint8Array, shape: Schema): unknown {
  try {
    return parse(shape, JSON.parse(fromUtf8(bytes)), (problem) => new TypeError(`the message${problem}`))
  } catch (cause) {
    throw new Fault('handshake/protocol', 'received a malformed message from another gateway', {}, { cause })
  }
}
