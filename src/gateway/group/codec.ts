/** Messages at the door `flip`, between gateways and their coordinator. Each is one JSON object. */
import { fromUtf8, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Term } from '#gateway/head/leases/coordinator.ts'
import type { ToCoordinator, ToHolder } from '#gateway/head/leases/messages.ts'
import {
  list,
  matching,
  oneOf,
  optional,
  record,
  type Shape,
  text,
  variants,
  whole,
} from '#control/codec/shape.ts'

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

const block = record({ number: whole(), hash: matching('a block hash', /^0x[0-9a-f]{64}$/) })
const head = record({ feed: text(1, 512), position: whole(), head: block, safe: block, finalized: block })
const round = record({ term: whole(), step: whole() })
const id = text(1, 255)

export const headRecordShape = record({
  term: whole(1),
  holder: optional(record({ id, address: text(1, 512) })),
  isDoubted: oneOf(true, false),
  grantMsMax: whole(1),
  members: list(id),
  floor: head,
})

const fromGateway = record({
  ready: optional(whole()),
  feeds: list(record({ feed: text(1, 512), head: whole() })),
  message: variants<ToCoordinator['kind']>({
    ask: { round, nonce: whole(1) },
    report: { round, nonce: whole(1), valid: optional(head), high: optional(head) },
    leave: {},
  }),
})
const toHolder = variants<ToHolder['kind']>({
  grant: { round, head, nonce: whole(), forMs: whole() },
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

function decode(bytes: Uint8Array, shape: Shape): unknown {
  try {
    const value: unknown = JSON.parse(fromUtf8(bytes))
    const wrong = shape(value)
    if (wrong !== undefined) throw new TypeError(`the message${wrong}`)
    return value
  } catch (cause) {
    throw new Fault('door/protocol', 'a message of another gateway is malformed', {}, { cause })
  }
}
