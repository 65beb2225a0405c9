/**
 * What a master tells on the link: its status, with the head that it judges from the feed itself and whether its execution client can be
 * asked, and the client's pending transactions.
 */
import { fromHex, type Hex } from '#lib/bytes.ts'
import { type LinkReader, type LinkWriter, malformed } from './bytes.ts'
import { type LinkHead, readHead, readPassed, writeHead, writePassed } from './head.ts'

export interface MasterStatus {
  readonly kind: 'masterStatus'
  readonly phase: 'ready' | 'draining'
  /** One past the last feed position that the master has read. */
  readonly applied: number
  /** Undefined after a start, until the next head is decided: its position is not kept. */
  readonly head: LinkHead | undefined
  /** Heads that were decided before it, the newest ones. */
  readonly passed: readonly LinkHead[]
  /** Calls of its client that run now. */
  readonly inFlight: number
  readonly client: ClientStanding
  /** The master that publishes at once, as this one judges from the feed. Undefined where that is not known. */
  readonly leader?: string | undefined
  /** As in a replica's status. */
  readonly conditions?: readonly string[] | undefined
  readonly dispute?: DisputeReport | undefined
}

/** The dispute that stops the head, for operators. */
export interface DisputeReport {
  readonly block: number
  /** A sentence with both masters, their levels, and the first key in which their deltas differ. */
  readonly text: string
}

export interface ClientStanding {
  readonly state: ClientState
  /** Of its head, as the master has seen it last. */
  readonly number: number
  /** Blocks below the highest head that is decided on the feed. */
  readonly behind: number
}

/** `maintained`: it may stall, under a lease. `silent`: it is connected and answers nothing. */
export const CLIENT_STATES = ['there', 'maintained', 'silent', 'away'] as const
export type ClientState = (typeof CLIENT_STATES)[number]
const PHASES = ['ready', 'draining'] as const

export function writeMasterStatus(out: LinkWriter, status: MasterStatus): Uint8Array {
  const { head, client, dispute } = status
  out.u8(PHASES.indexOf(status.phase)).u64(status.applied).u32(status.inFlight)
  out.u8(CLIENT_STATES.indexOf(client.state)).u64(client.number).u64(client.behind)
  out.u8(head === undefined ? 0 : 1)
  if (head !== undefined) writeHead(out, head)
  writePassed(out, status.passed)
  out.text(status.leader ?? '').codes(status.conditions)
  out.u8(dispute === undefined ? 0 : 1)
  if (dispute !== undefined) out.u64(dispute.block).text(dispute.text)
  return out.done()
}

export function readMasterStatus(reader: LinkReader): MasterStatus {
  return {
    kind: 'masterStatus',
    phase: reader.oneOf(PHASES),
    applied: reader.u64(),
    inFlight: reader.u32(),
    client: { state: reader.oneOf(CLIENT_STATES), number: reader.u64(), behind: reader.u64() },
    head: reader.flag() ? readHead(reader) : undefined,
    passed: readPassed(reader),
    leader: reader.text() || undefined,
    conditions: reader.codes(),
    ...(reader.flag() && { dispute: { block: reader.u64(), text: reader.text() } }),
  }
}

/** Transactions of one message. */
export const PENDING_TOLD_MAX = 1_024
/** Hash and age. */
const ENTRY_BYTES = 32 + 4

export interface PendingTransaction {
  readonly hash: Hex
  /** Since the client announced it. */
  readonly ageMs: number
}

export function writePending(out: LinkWriter, transactions: readonly PendingTransaction[]): Uint8Array {
  out.u32(transactions.length)
  for (const { hash, ageMs } of transactions) out.raw(fromHex(hash)).u32(ageMs)
  return out.done()
}

export function readPending(reader: LinkReader): readonly PendingTransaction[] {
  const count = reader.u32()
  if (count > PENDING_TOLD_MAX || count * ENTRY_BYTES > reader.remaining())
    throw malformed(`${count} pending transactions`)
  return Array.from({ length: count }, () => ({ hash: reader.hash(), ageMs: reader.u32() }))
}

/** A master's response with a result is this text, the result's JSON, and `}`. So a gateway need not parse it. */
export const BEFORE_RESULT = '{"jsonrpc":"2.0","id":1,"result":'
