/** Messages at the door `flip`, between gateways and their coordinator. Each is one JSON object. */
import * as v from 'valibot'
import { fromUtf8, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Term } from '#gateway/head/leases/coordinator.ts'
import type { ToCoordinator, ToHolder } from '#gateway/head/leases/messages.ts'
import { boundedString, integer, matching, parse, type Schema, strictVariants } from '#lib/schema.ts'

export const FLIP_MESSAGE_BYTES_MAX = 8_192

export interface FromGateway {
  readonly message: ToCoordinator
  /** The index that the sender would serve by its own replicas. A coordinator that stays behind it resigns. */
  readonly ready: number | undefined
  /** Those that the sender could serve. An operator's switch waits for all gateways. */
  readonly feeds: readonly WholeFeed[]
}

export interface WholeFeed {
  readonly feed: string
  /** A block number. */
  readonly head: number
}

/** The head record of a front in the control store. It is not written for a block, nor to keep a term. */
export interface HeadRecord extends Term {
  /** Absent after the coordinator has resigned. */
  readonly holder?: { readonly id: string; readonly address: string } | undefined
  /** A gateway misses the coordinator, which must remove this mark to keep its term. */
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
  grantMsMax: integer(1),
  members: v.array(id),
  floor: head,
})

const fromGateway = v.strictObject({
  ready: v.optional(integer()),
  feeds: v.array(v.strictObject({ feed: boundedString(1, 512), head: integer() })),
  message: strictVariants<ToCoordinator['kind']>({
    ask: { round, nonce: integer(1) },
    report: { round, nonce: integer(1), valid: v.optional(head), high: v.optional(head) },
    leave: {},
  }),
})
const toHolder = strictVariants<ToHolder['kind']>({
  grant: { round, head, nonce: integer(), forMs: integer() },
  close: { round },
  take: { round },
})

export function encodeFlip(message: FromGateway | ToHolder): Uint8Array {
  return utf8(JSON.stringify(message))
}

/** @throws Fault door/protocol */
export function decodeFromGateway(bytes: Uint8Array): FromGateway {
  return decode(bytes, fromGateway) as FromGateway
}

/** @throws Fault door/protocol */
export function decodeToHolder(bytes: Uint8Array): ToHolder {
  return decode(bytes, toHolder) as ToHolder
}

function decode(bytes: Uint8Array, shape: Schema): unknown {
  try {
    return parse(shape, JSON.parse(fromUtf8(bytes)), (problem) => new TypeError(`the message${problem}`))
  } catch (cause) {
    throw new Fault('door/protocol', 'a message of another gateway is malformed', {}, { cause })
  }
}
