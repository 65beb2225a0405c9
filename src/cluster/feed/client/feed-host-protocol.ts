/**
 * Wire protocol between a feed host and its clients, after the handshake.
 *
 * A message starts with one byte for its kind and an id that pairs responses with requests. Integers are
 * big-endian.
 *
 * A `tail` request subscribes to all records from a position on. The host then pushes them under window-based
 * flow control, and the client acknowledges the bytes that it has consumed.
 */
import { assert } from '#base/lib/assert.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault, toFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { LogBounds, LogRecord, LogSegment } from '#base/io/record-log/record-log.ts'

/** Limit on the unacknowledged bytes of one tail. */
export const TAIL_WINDOW_BYTES = 4 * 1024 * 1024

/** Size of the header of every message: one byte for the kind, and four for the id. */
const HEAD_BYTES = 5
/**
 * Encoded size of the description of one segment, which is a file of the host's log: four 64-bit integers.
 */
const SEGMENT_BYTES = 32
const TWO_TO_32 = 4_294_967_296

/** A message from a client to the feed host. */
export type ToHost =
  | { readonly kind: 'append'; readonly id: number; readonly records: readonly Uint8Array[] }
  | { readonly kind: 'read'; readonly id: number; readonly from: number; readonly maxBytes: number }
  | { readonly kind: 'bounds'; readonly id: number }
  | { readonly kind: 'tail'; readonly id: number; readonly from: number }
  | { readonly kind: 'acknowledge'; readonly id: number; readonly bytes: number }
  | { readonly kind: 'stopTail'; readonly id: number }
  | { readonly kind: 'trim'; readonly id: number; readonly before: number }
  | { readonly kind: 'segments'; readonly id: number }

/** A message from the feed host, with the id of the request or tail that it belongs to. */
export type FromHost =
  | { readonly kind: 'appended'; readonly id: number; readonly positions: readonly number[] }
  | { readonly kind: 'records'; readonly id: number; readonly records: readonly LogRecord[] }
  | ({ readonly kind: 'bounds'; readonly id: number } & LogBounds)
  | { readonly kind: 'segments'; readonly id: number; readonly segments: readonly LogSegment[] }
  | { readonly kind: 'failed'; readonly id: number; readonly code: FaultCode; readonly message: string }

// A kind is encoded as its index in one of these lists, so their order is part of the protocol.
const TO_HOST = ['append', 'read', 'bounds', 'tail', 'acknowledge', 'stopTail', 'trim', 'segments'] as const
const FROM_HOST = ['appended', 'records', 'bounds', 'failed', 'segments'] as const

export function encodeToHost(message: ToHost): Uint8Array {
  const begin = (bodyBytes: number): MessageWriter =>
    new MessageWriter(TO_HOST.indexOf(message.kind), message.id, bodyBytes)

  switch (message.kind) {
    case 'append': {
      const w = begin(4 + sumOf(message.records, (record) => 4 + record.length)).u32(message.records.length)
      for (const record of message.records) w.sized(record)
      return w.done()
    }
    case 'read':
      return begin(12).u64(message.from).u32(message.maxBytes).done()
    case 'tail':
      return begin(8).u64(message.from).done()
    case 'acknowledge':
      return begin(4).u32(message.bytes).done()
    case 'trim':
      return begin(8).u64(message.before).done()
    case 'bounds':
    case 'stopTail':
    case 'segments':
      return begin(0).done()
  }
}

/** Decodes a client's message. @throws Fault feed/protocol */
export function decodeToHost(bytes: Uint8Array): ToHost {
  const r = new MessageReader(bytes)
  const kind = TO_HOST[r.u8()]
  const id = r.u32()

  switch (kind) {
    case 'append':
      return { kind, id, records: Array.from({ length: r.count(4) }, () => r.sized()) }
    case 'read':
      return { kind, id, from: r.u64(), maxBytes: r.u32() }
    case 'tail':
      return { kind, id, from: r.u64() }
    case 'acknowledge':
      return { kind, id, bytes: r.u32() }
    case 'trim':
      return { kind, id, before: r.u64() }
    case 'bounds':
    case 'stopTail':
    case 'segments':
      return { kind, id }
    default:
      throw malformed()
  }
}

export function encodeFromHost(message: FromHost): Uint8Array {
  const begin = (bodyBytes: number): MessageWriter =>
    new MessageWriter(FROM_HOST.indexOf(message.kind), message.id, bodyBytes)

  switch (message.kind) {
    case 'appended': {
      const { positions } = message
      const w = begin(4 + 8 * positions.length).u32(positions.length)
      for (const position of positions) w.u64(position)
      return w.done()
    }
    case 'records': {
      const { records } = message
      const w = begin(4 + sumOf(records, ({ bytes }) => 12 + bytes.length)).u32(records.length)
      for (const { position, bytes } of records) w.u64(position).sized(bytes)
      return w.done()
    }
    case 'bounds':
      return begin(16).u64(message.first).u64(message.next).done()
    case 'segments': {
      const { segments } = message
      const w = begin(4 + SEGMENT_BYTES * segments.length).u32(segments.length)
      for (const { first, next, bytes, startedMs } of segments)
        w.u64(first)
          .u64(next)
          .u64(bytes)
          .u64(startedMs ?? 0)
      return w.done()
    }
    case 'failed': {
      const code = utf8(message.code)
      const text = utf8(message.message)
      return begin(8 + code.length + text.length)
        .sized(code)
        .sized(text)
        .done()
    }
  }
}

/** Adds up the encoded sizes of `items`. */
function sumOf<T>(items: readonly T[], bytesOf: (item: T) => number): number {
  return items.reduce((sum, item) => sum + bytesOf(item), 0)
}

/** Decodes a feed host's message. @throws Fault feed/protocol */
export function decodeFromHost(bytes: Uint8Array): FromHost {
  const r = new MessageReader(bytes)
  const kind = FROM_HOST[r.u8()]
  const id = r.u32()

  switch (kind) {
    case 'appended':
      return { kind, id, positions: Array.from({ length: r.count(8) }, () => r.u64()) }
    case 'records':
      return {
        kind,
        id,
        records: Array.from({ length: r.count(12) }, () => ({ position: r.u64(), bytes: r.sized() })),
      }
    case 'bounds':
      return { kind, id, first: r.u64(), next: r.u64() }
    case 'segments':
      return { kind, id, segments: Array.from({ length: r.count(SEGMENT_BYTES) }, () => segmentFrom(r)) }
    case 'failed':
      return { kind, id, code: toFaultCode(r.text()), message: r.text() }
    default:
      throw malformed()
  }
}

/** Reads one segment. A start time of zero means that it is unknown. */
function segmentFrom(r: MessageReader): LogSegment {
  const first = r.u64()
  const next = r.u64()
  const bytes = r.u64()
  const startedMs = r.u64()
  return { first, next, bytes, startedMs: startedMs === 0 ? undefined : startedMs }
}

function malformed(): Fault {
  return new Fault(
    'feed/protocol',
    'malformed feed host message: is another program listening at that address?',
  )
}

/** Writes a message of a known length. */
class MessageWriter {
  readonly #bytes: Uint8Array
  #at = 1

  constructor(kind: number, id: number, bodyBytes: number) {
    this.#bytes = new Uint8Array(HEAD_BYTES + bodyBytes)
    this.#bytes[0] = kind
    this.u32(id)
  }

  u32(value: number): this {
    const bytes = this.#bytes
    bytes[this.#at++] = value >>> 24
    bytes[this.#at++] = value >>> 16
    bytes[this.#at++] = value >>> 8
    bytes[this.#at++] = value
    return this
  }

  /** Writes a safe integer as 64 bits. */
  u64(value: number): this {
    return this.u32(Math.floor(value / TWO_TO_32)).u32(value % TWO_TO_32)
  }

  /** Writes a 32-bit length, followed by the bytes. */
  sized(bytes: Uint8Array): this {
    this.u32(bytes.length)
    this.#bytes.set(bytes, this.#at)
    this.#at += bytes.length
    return this
  }

  done(): Uint8Array {
    assert(this.#at === this.#bytes.length, 'a message must have its declared length')
    return this.#bytes
  }
}

/** Reads what a `MessageWriter` wrote, and throws `feed/protocol` if the message is too short. */
class MessageReader {
  readonly #bytes: Uint8Array
  #at = 0

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
  }

  u8(): number {
    return this.#bytes[this.#take(1)] as number
  }

  u32(): number {
    const at = this.#take(4)
    const bytes = this.#bytes
    const high = ((bytes[at] as number) << 24) | ((bytes[at + 1] as number) << 16)
    return (high | ((bytes[at + 2] as number) << 8) | (bytes[at + 3] as number)) >>> 0
  }

  u64(): number {
    return this.u32() * TWO_TO_32 + this.u32()
  }

  /** Reads a count of items of at least `bytesMin` bytes each, and checks it against the remaining bytes. */
  count(bytesMin: number): number {
    const count = this.u32()
    if (count * bytesMin > this.#bytes.length - this.#at) throw malformed()
    return count
  }

  /** Reads a 32-bit length, and returns a view of that many bytes. */
  sized(): Uint8Array {
    const length = this.u32()
    const from = this.#take(length)
    return this.#bytes.subarray(from, from + length)
  }

  text(): string {
    try {
      return fromUtf8(this.sized())
    } catch {
      throw malformed()
    }
  }

  /** Advances past `length` bytes, and returns the offset of the first. */
  #take(length: number): number {
    const at = this.#at
    if (at + length > this.#bytes.length) throw malformed()
    this.#at += length
    return at
  }
}
