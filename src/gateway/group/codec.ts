/**
 * Codec for the head switch protocol between gateways and their coordinator, and the schema of the head
 * record. Each message is one JSON object.
 */
import * as v from 'valibot'
import { fromUtf8, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Term } from '#gateway/head/leases/coordinator.ts'
import type { ToCoordinator, ToHolder } from '#gateway/head/leases/messages.ts'
import { boundedString, integer, matching, parse, type Schema, strictVariants } from '#lib/schema.ts'

export const HEAD_SWITCH_MESSAGE_BYTES_MAX = 8_192

export interface FromGateway {
  readonly message: ToCoordinator
  /**
   * The index of the head that the sender could serve from its own replicas. A coordinator that stays behind
   * it resigns.
   */
  readonly ready: number | undefined
  /** The feeds that the sender could serve. An operator's feed switch waits for all gateways. */
  readonly feeds: readonly ServableFeed[]
}

export interface ServableFeed {
  readonly feed: string
  /** Block number of the feed's head. */
  readonly head: number
}

/**
 * A gateway group's record in the control store: its term, coordinator and members. It is not written for
 * each block, nor to renew a term.
 */
export interface HeadRecord extends Term {
  /** Absent after the coordinator has resigned. */
  readonly holder?: { readonly id: string; readonly address: string } | undefined
  /** Set by a gateway that cannot reach the coordinator. The coordinator must clear it to keep its term. */
  readonly isDoubted: boolean
}

const block = v.strictObject({ number: integer(), hash: matching('a block hash', /^0x[0-9a-f]{64}$/) })
const head = v.strictObject({
  feed: boundedString(1, 512),
  position: integer(),
  head: block,
  safe: block,
  finalized: block,
})
const round = v.strictObject({ term: integer(), step: integer() })
const id = boundedString(1, 255)

export const headRecordShape = v.strictObject({
  term: integer(1),
  holder: v.optional(v.strictObject({ id, address: boundedString(1, 512) })),
  isDoubted: v.boolean(),
  leaseMsMax: integer(1),
  members: v.array(id),
  floor: head,
})

const fromGateway = v.strictObject({
  ready: v.optional(integer()),
  feeds: v.array(v.strictObject({ feed: boundedString(1, 512), head: integer() })),
  message: strictVariants<ToCoordinator['kind']>({
    request: { round, nonce: integer(1) },
    report: { round, nonce: integer(1), valid: v.optional(head), high: v.optional(head) },
    leave: {},
  }),
})
const toHolder = strictVariants<ToHolder['kind']>({
  lease: { round, head, nonce: integer(), forMs: integer() },
  close: { round },
  requestReport: { round },
})

export function encodeHeadSwitch(message: FromGateway | ToHolder): Uint8Array {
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
export function decodeToHolder(bytes: Uint8Array): ToHolder {
  return decode(bytes, toHolder) as ToHolder
}

function decode(bytes: Uint8Array, shape: Schema): unknown {
  try {
    return parse(shape, JSON.parse(fromUtf8(bytes)), (problem) => new TypeError(`the message${problem}`))
  } catch (cause) {
    throw new Fault('handshake/protocol', 'received a malformed message from another gateway', {}, { cause })
  }
}
