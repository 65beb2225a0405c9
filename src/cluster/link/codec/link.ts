/**
 * Link protocol: the messages between a gateway (the caller) and a replica or master (the server), over one
 * message-framed connection.
 *
 * After the handshake for the `link` service (`cluster/net/`), the caller sends requests. The server sends
 * each response in one or more pieces, and periodically its status, which also serves as its heartbeat. A
 * message is a one-byte kind followed by a flat little-endian body. Decoders reject any message that the
 * encoder would not produce.
 */
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { Piece, OutgoingPiece } from './response.ts'
import { LinkReader, LinkWriter, malformed, type Mutable } from './bytes.ts'
import {
  type HeadMemo,
  type LinkHead,
  readHead,
  readCachedHead,
  readMove,
  readPassedHeads,
  writeHead,
  writeCachedHead,
  writeMove,
  writePassedHeads,
} from './head.ts'
import {
  type MasterStatus,
  type PendingBatch,
  type PendingForm,
  readMasterStatus,
  readPending,
  writeMasterStatus,
  writePending,
} from './master-status.ts'
import type { Rollbacks } from '#ethereum/chain/block/decided-head.ts'

/** Maximum interval between two statuses of a server, by the pace that its caller has set. A link starts fast. */
export const STATUS_INTERVAL_MS = { fast: 100, slow: 500 }
const PACES = ['fast', 'slow'] as const
export type Pace = (typeof PACES)[number]

export type ToServer =
  | LinkRequest
  | { readonly kind: 'cancel'; readonly id: number }
  /**
   * Flow control: the reader of a long response has consumed `bytes` more bytes, so the server may send that
   * many more.
   */
  | { readonly kind: 'consumed'; readonly id: number; readonly bytes: number }
  | { readonly kind: 'requestFeedEnd'; readonly nonce: number }
  /**
   * Subscribes to the moves of the cluster's head, each with the blocks that it removes and adds. The recent
   * moves are sent first.
   */
  | { readonly kind: 'wantMoves' }
  /**
   * Subscribes to the pending transactions of a master's node, starting with the recent ones. `none`
   * unsubscribes.
   */
  | { readonly kind: 'wantPending'; readonly form: PendingForm | 'none' }
  /** Opens a subscription at a master's node (cluster/link/shared-subscriptions.ts). `params` is JSON. */
  | { readonly kind: 'subscribe'; readonly id: number; readonly params: string }
  | { readonly kind: 'unsubscribe'; readonly id: number }
  /** Sets the pace of the server's statuses. The server responds to `fast` with an immediate status. */
  | { readonly kind: 'setPace'; readonly pace: Pace }

export interface LinkRequest {
  readonly kind: 'request'
  readonly id: number
  /** The head at which a replica must serve the request. If undefined, a master forwards the call to its node. */
  readonly head: LinkHead | undefined
  /** Time remaining until the deadline when the request is sent. */
  readonly deadlineMs: number
  /** JSON text of one call or of a batch. */
  readonly body: Uint8Array
  /** The caller's span (W3C Trace Context), if the request is traced. */
  readonly traceparent?: string | undefined
  /** Identifies the end user, for fair-share quotas (base/lib/fairness/caller-key.ts). */
  readonly callerKey?: number | undefined
}

export type ToCaller =
  | ReplicaStatus
  | MasterStatus
  | ({ readonly kind: 'piece' } & Piece)
  /**
   * The requested head cannot be read here: it is not applied yet, was reorged out, or is older than the
   * state history.
   */
  | { readonly kind: 'notHeld'; readonly id: number }
  /**
   * Reports the cost of a state fetch that the request has caused, in the units in which API keys are
   * charged. It precedes the response, so that a user who disconnects is still charged.
   */
  | { readonly kind: 'fetching'; readonly id: number; readonly units: number }
  | { readonly kind: 'rejected'; readonly id: number; readonly reason: RejectReason }
  /**
   * The response to `requestFeedEnd`. `next` is one past the last feed position, as read after the request
   * arrived.
   */
  | { readonly kind: 'feedEnd'; readonly nonce: number; readonly next: number }
  /**
   * A move of the cluster's head. It is sent before the first status that reports this head or a later one.
   */
  | ({ readonly kind: 'headMoved' } & HeadMove)
  /**
   * Pending transactions. The first batch may be empty, and confirms that the master is listening to its
   * node.
   */
  | ({ readonly kind: 'pending' } & PendingBatch)
  | SubscriptionEvent

/**
 * An event of a subscription. `json` is empty for `started`, the result for `notified`, and the error for
 * `ended`.
 */
export interface SubscriptionEvent {
  readonly kind: 'subscription'
  readonly id: number
  readonly event: (typeof SUBSCRIPTION_EVENTS)[number]
  readonly json: Uint8Array
}

/** Maximum number of link connections per member. */
export const STREAMS_MAX = 64

export interface ReplicaStatus {
  readonly kind: 'status'
  readonly phase: LinkPhase
  /**
   * The feed position before which every change of the head has been applied. It is normally one past the
   * last applied position. While the replica delays a reorg to a lower head, it does not advance past that
   * reorg.
   */
  readonly applied: number
  readonly head: LinkHead
  /** Highest block number that any master announced. */
  readonly announcedNumber: number | undefined
  /** The highest block up to which all blocks are proven at the cluster's level or above. */
  readonly verifiedNumber: number | undefined
  /** Requests running now. */
  readonly inFlight: number
  /** The oldest block whose state is readable. */
  readonly historyFrom: number
  /** The oldest block whose header, body and receipts are readable. */
  readonly chainFrom: number
  /**
   * The feed's first position, and for how many seconds the feed would keep the needed records if the replica
   * stopped now. Each is undefined if unknown. `feedCoverSeconds` is also undefined if `feedFirst` is 0.
   */
  readonly feedFirst?: number | undefined
  readonly feedCoverSeconds?: number | undefined
  /** Whole seconds since the replica last received a feed record. */
  readonly feedSilentSeconds?: number | undefined
  /**
   * Codes of the active conditions (base/telemetry/condition-table.ts), or undefined if there are none. They are
   * strings because another release may define others.
   */
  readonly conditions?: readonly ConditionCode[] | undefined
  /**
   * The most recent heads that the replica has moved past since its last status, each with the feed position
   * that made it the head. Gateways compare what replicas report for each position.
   */
  readonly passed: readonly LinkHead[]
  /**
   * Time since the store reached this head, if known. An age rather than a timestamp, so that clocks need not
   * agree.
   */
  readonly headAgeMs?: number | undefined
  /**
   * How often the thread has stalled for long enough to miss heartbeats. After a silence, a gateway uses it
   * to distinguish a stall from statuses that the network delayed.
   */
  readonly stalls?: number | undefined
  /**
   * True if the store started empty next to a running node, so that its own rows have only the keys that have
   * changed since.
   */
  readonly hasPartialState?: boolean | undefined
  /**
   * The oldest block that backfill, the download of blocks from before the feed, has stored below
   * `chainFrom`. Backfill does not lower `chainFrom`, because a gateway assumes that a response covers all
   * blocks from `chainFrom` on, even if the response predates this status.
   */
  readonly backfilledFrom?: number | undefined
  readonly syncProgress?: readonly SyncProgress[] | undefined
  /** Feed position of the join point that the replica offers to new replicas. */
  readonly joinFrom?: number | undefined
  /**
   * When and how far the feed has lowered its head and safe block. It is sent only together with `settings`.
   */
  readonly rollbacks?: Rollbacks | undefined
  /**
   * The JSON-RPC settings in effect and the suggested priority fee, as space-separated `name=value` pairs.
   * Another release may define other names.
   */
  readonly settings?: string | undefined
}

/** Progress of a replica's state sync or backfill of data from before the start of its feed. */
export interface SyncProgress {
  /** `state`, `trie`, `backfill`, `history`, `import` or `index`. Another release may define others. */
  readonly what: string
  /** The progress in thousandths. It reaches 1,000 only on completion. */
  readonly permille: number
  /** The estimated time to completion, or 0 if there is no estimate. */
  readonly secondsLeft: number
}

export const LINK_PHASES = ['ready', 'catchingUp', 'draining'] as const
export type LinkPhase = (typeof LINK_PHASES)[number]

export const REJECT_REASONS = ['overloaded', 'draining', 'failed'] as const
/**
 * Why a server rejected a request. `failed` means a bug or disk failure on this member, so another one may
 * succeed.
 */
export type RejectReason = (typeof REJECT_REASONS)[number]

/** Bit flags for the optional fields of a request. */
const HAS_HEAD = 1
const IS_TRACED = 2
const HAS_CALLER = 4

/**
 * Capacity for all fields except the body. It fits a request with a head, which has three block references of
 * 40 bytes each.
 */
const ENVELOPE_BYTES = 160
/** Size of a piece's envelope: its kind, the request id, the `last` flag and the length. */
const PIECE_ENVELOPE_BYTES = 10

// The index in each of the following lists is the value on the wire.
const PENDING_FORMS = ['none', 'hash', 'full'] as const
const SUBSCRIPTION_EVENTS = ['started', 'notified', 'ended'] as const
const TO_SERVER = [
  'request',
  'cancel',
  'requestFeedEnd',
  'consumed',
  'wantMoves',
  'wantPending',
  'subscribe',
  'unsubscribe',
  'setPace',
] as const
const TO_CALLER = [
  'status',
  'piece',
  'notHeld',
  'rejected',
  'feedEnd',
  'masterStatus',
  'headMoved',
  'pending',
  'subscription',
  'fetching',
] as const

/**
 * Encodes a request without its body, which must follow in the same message. This spares a copy of the body.
 *
 * @param memo caches the head of the connection's previous request, and its encoding
 */
export function encodeRequestEnvelope(message: ToServer & { kind: 'request' }, memo?: HeadMemo): Uint8Array {
  let flags = 0
  if (message.head !== undefined) flags |= HAS_HEAD
  if (message.traceparent !== undefined) flags |= IS_TRACED
  if (message.callerKey !== undefined) flags |= HAS_CALLER

  const out = new LinkWriter(ENVELOPE_BYTES)
  out.u8(TO_SERVER.indexOf('request')).u32(message.id).u32(message.deadlineMs).u8(flags)
  if (message.head !== undefined) writeCachedHead(out, message.head, memo)
  if (message.traceparent !== undefined) out.text(message.traceparent)
  if (message.callerKey !== undefined) out.u32(message.callerKey)
  return out.u32(message.body.length).done()
}

export function encodeToServer(message: ToServer, memo?: HeadMemo): Uint8Array {
  if (message.kind === 'request') return concatBytes(encodeRequestEnvelope(message, memo), message.body)

  const out = new LinkWriter(ENVELOPE_BYTES).u8(TO_SERVER.indexOf(message.kind))
  switch (message.kind) {
    case 'cancel':
    case 'unsubscribe':
      return out.u32(message.id).done()
    case 'subscribe':
      return out.u32(message.id).text(message.params).done()
    case 'consumed':
      return out.u32(message.id).u32(message.bytes).done()
    case 'requestFeedEnd':
      return out.u32(message.nonce).done()
    case 'wantMoves':
      return out.done()
    case 'wantPending':
      return out.u8(PENDING_FORMS.indexOf(message.form)).done()
    case 'setPace':
      return out.u8(PACES.indexOf(message.pace)).done()
  }
}

/**
 * Decodes a message from a caller. The body of a request is a view into `bytes`.
 *
 * @throws Fault link/malformed
 */
export function decodeToServer(bytes: Uint8Array, memo?: HeadMemo): ToServer {
  const reader = new LinkReader(bytes)
  const message = readToServer(reader, memo)
  reader.end()
  return message
}

function readToServer(reader: LinkReader, memo: HeadMemo | undefined): ToServer {
  const kind = reader.oneOf(TO_SERVER)
  switch (kind) {
    case 'request': {
      const id = reader.u32()
      const deadlineMs = reader.u32()
      const flags = reader.u8()
      if (flags > HAS_HEAD + IS_TRACED + HAS_CALLER) throw malformed(`unknown request flags ${flags}`)

      const head = (flags & HAS_HEAD) === 0 ? undefined : readCachedHead(reader, memo)
      const traced = (flags & IS_TRACED) === 0 ? undefined : { traceparent: reader.text() }
      const callerKey = (flags & HAS_CALLER) === 0 ? undefined : reader.u32()
      return { kind, id, deadlineMs, head, callerKey, body: reader.sized(), ...traced }
    }
    case 'cancel':
    case 'unsubscribe':
      return { kind, id: reader.u32() }
    case 'subscribe':
      return { kind, id: reader.u32(), params: reader.text() }
    case 'consumed':
      return { kind, id: reader.u32(), bytes: reader.u32() }
    case 'requestFeedEnd':
      return { kind, nonce: reader.u32() }
    case 'wantMoves':
      return { kind }
    case 'wantPending':
      return { kind, form: reader.oneOf(PENDING_FORMS) }
    case 'setPace':
      return { kind, pace: reader.oneOf(PACES) }
  }
}

/** Encodes a message from a server to its caller. Response pieces have their own encoder, `encodePiece`. */
export function encodeToCaller(message: Exclude<ToCaller, { kind: 'piece' }>): Uint8Array {
  const out = new LinkWriter(ENVELOPE_BYTES).u8(TO_CALLER.indexOf(message.kind))
  switch (message.kind) {
    case 'status':
      return writeStatus(out, message)
    case 'masterStatus':
      return writeMasterStatus(out, message)
    case 'notHeld':
      return out.u32(message.id).done()
    case 'fetching':
      return out.u32(message.id).u32(message.units).done()
    case 'rejected':
      return out.u32(message.id).u8(REJECT_REASONS.indexOf(message.reason)).done()
    case 'feedEnd':
      return out.u32(message.nonce).u64(message.next).done()
    case 'headMoved':
      writeMove(out, message)
      return out.done()
    case 'pending':
      return writePending(out, message)
    case 'subscription':
      return out.u32(message.id).u8(SUBSCRIPTION_EVENTS.indexOf(message.event)).sized(message.json).done()
  }
}

/** Encodes one piece of a response: an envelope, followed by `parts` without copying. */
export function encodePiece(id: number, { last, parts }: OutgoingPiece): Uint8Array[] {
  const length = parts.reduce((sum, part) => sum + part.length, 0)
  const out = new LinkWriter(PIECE_ENVELOPE_BYTES).u8(TO_CALLER.indexOf('piece'))
  const envelope = out.u32(id).flag(last).u32(length).done()
  return [envelope, ...parts]
}

/**
 * Decodes a message from a server. The bytes of a piece are a view into `bytes`.
 *
 * @throws Fault link/malformed
 */
export function decodeToCaller(bytes: Uint8Array): ToCaller {
  const reader = new LinkReader(bytes)
  const message = readToCaller(reader)
  reader.end()
  return message
}

function readToCaller(reader: LinkReader): ToCaller {
  const kind = reader.oneOf(TO_CALLER)
  switch (kind) {
    case 'status':
      return readStatus(reader)
    case 'masterStatus':
      return readMasterStatus(reader)
    case 'piece':
      return { kind, id: reader.u32(), last: reader.flag(), bytes: reader.sized() }
    case 'notHeld':
      return { kind, id: reader.u32() }
    case 'fetching':
      return { kind, id: reader.u32(), units: reader.u32() }
    case 'rejected':
      return { kind, id: reader.u32(), reason: reader.oneOf(REJECT_REASONS) }
    case 'feedEnd':
      return { kind, nonce: reader.u32(), next: reader.u64() }
    case 'headMoved':
      return { kind, ...readMove(reader) }
    case 'pending':
      return { kind, ...readPending(reader) }
    case 'subscription':
      return { kind, id: reader.u32(), event: reader.oneOf(SUBSCRIPTION_EVENTS), json: reader.sized() }
  }
}

function writeStatus(out: LinkWriter, status: ReplicaStatus): Uint8Array {
  out.u8(LINK_PHASES.indexOf(status.phase)).u64(status.applied)
  writeHead(out, status.head)
  out.optionalU64(status.announcedNumber).optionalU64(status.verifiedNumber)
  out.u32(status.inFlight).u64(status.historyFrom).u64(status.chainFrom)
  out.optionalU64(status.feedFirst).optionalU64(status.feedCoverSeconds)
  out.optionalU64(status.feedSilentSeconds).codes(status.conditions)
  writePassedHeads(out, status.passed)
  out.optionalU64(status.headAgeMs).optionalU64(status.stalls)
  out.flag(status.hasPartialState === true)

  const { syncProgress = [], joinFrom } = status
  out.optionalU64(joinFrom).optionalU64(status.backfilledFrom).u8(syncProgress.length)
  for (const { what, permille, secondsLeft } of syncProgress) out.text(what).u32(permille).u32(secondsLeft)

  // The last two fields have no presence flag: the message simply ends if they are absent.
  if (status.settings === undefined) return out.done()
  out.text(status.settings)
  const { rollbacks } = status
  if (rollbacks) out.u64(rollbacks.head).u64(rollbacks.safe).u64(rollbacks.headFrom).u64(rollbacks.safeFrom)
  return out.done()
}

function readStatus(reader: LinkReader): ReplicaStatus {
  const status: Mutable<ReplicaStatus> = {
    kind: 'status',
    phase: reader.oneOf(LINK_PHASES),
    applied: reader.u64(),
    head: readHead(reader),
    announcedNumber: reader.optionalU64(),
    verifiedNumber: reader.optionalU64(),
    inFlight: reader.u32(),
    historyFrom: reader.u64(),
    chainFrom: reader.u64(),
    feedFirst: reader.optionalU64(),
    feedCoverSeconds: reader.optionalU64(),
    feedSilentSeconds: reader.optionalU64(),
    conditions: reader.codes(),
    passed: readPassedHeads(reader),
    headAgeMs: reader.optionalU64(),
    stalls: reader.optionalU64(),
    hasPartialState: reader.flag(),
    joinFrom: reader.optionalU64(),
    backfilledFrom: reader.optionalU64(),
    syncProgress: Array.from({ length: reader.u8() }, () => ({
      what: reader.text(),
      permille: reader.u32(),
      secondsLeft: reader.u32(),
    })),
  }

  if (reader.remaining() > 0) status.settings = reader.text()
  if (reader.remaining() > 0)
    status.rollbacks = {
      head: reader.u64(),
      safe: reader.u64(),
      headFrom: reader.u64(),
      safeFrom: reader.u64(),
    }
  return status
}
