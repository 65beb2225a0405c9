/**
 * Codec for responses on the link.
 *
 * A response is split into pieces so that a large one does not delay small ones on the same connection. The
 * sender interleaves the pieces of all pending responses, and the receiver reassembles them by request id.
 * Neither end concatenates long data: sent pieces are views of the encoded bytes, and received pieces are
 * held in pooled chunks.
 */
import { concatBytes, fromUtf8, joinParts, type ByteParts, shortLivedUtf8 } from '#base/lib/bytes.ts'
import type { BufferPool } from '#base/lib/buffer-pool.ts'
import { TransientMap } from '#base/lib/transient-map.ts'
import {
  type ForwardItem,
  type ResponseItem,
  RETRY_CAUSES,
  type RpcResponse,
} from '#ethereum/rpc/server/response.ts'
import { toForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { BlockMemo, LinkReader, LinkWriter, malformed } from './bytes.ts'

/** Maximum payload of a piece, which is at most 64 KiB with its envelope. */
export const PIECE_BYTES_MAX = 64 * 1024 - 16
/** Longer items stay bytes. The HTTP server writes shorter ones, such as most receipts, as strings anyway. */
const TEXT_BYTES_MAX = 8_192
/**
 * Limit on the bytes that a receiver buffers for all incomplete responses of one link. A replica's long
 * single response is streamed instead.
 */
export const COLLECTED_BYTES_MAX = 64 * 1024 * 1024
/** Parts up to this length are copied onto the end of the preceding bytes. */
const COPIED_BYTES_MAX = 4_096

/**
 * Returns the JSON text of a master's response to a single call, and frees its buffers.
 *
 * @returns undefined if the item carries no result or error to pass on, as with `retry`
 */
export function responseText({ items: [item], free }: RpcResponse): string | undefined {
  if (item?.kind !== 'responded' && item?.kind !== 'encoded') return undefined
  const text = item.kind === 'responded' ? item.json : fromUtf8(joinParts(item.parts))
  free?.()
  return text
}

const KINDS = ['responded', 'silent', 'forward', 'retry', 'streamed'] as const
/** The bits of an item's kind that stand for `usedClient` and `isPortable`. */
const USED_CLIENT = 0x80
const IS_PORTABLE = 0x40
/** A replica's single item is buffered up to this length. The gateway streams longer ones as they arrive. */
export const UNSTREAMED_BYTES_MAX = 1024 * 1024

/**
 * Encodes a response as consecutive byte arrays, without copying long encoded items. The bytes of a streamed
 * item follow these arrays, up to the last piece.
 */
export function encodeResponse(response: RpcResponse, memo?: BlockMemo): Uint8Array[] {
  const done: Uint8Array[] = []
  let out = new LinkWriter(expectedBytes(response))
  out.u8(response.batch ? 1 : 0)
  out.u8(response.block === undefined ? 0 : 1)
  if (response.block !== undefined) out.block(response.block, memo)
  out.optionalU64(response.verifiedNumber)
  out.u32(response.items.length)
  for (const item of response.items) {
    // Encoded and text items have the same wire format.
    const flag = (item.usedClient ? USED_CLIENT : 0) | (item.isPortable ? IS_PORTABLE : 0)
    out.u8(KINDS.indexOf(item.kind === 'encoded' ? 'responded' : item.kind) | flag)
    if (item.kind === 'forward') writeForward(out, item)
    else if (item.kind === 'retry')
      out.text(item.json).u8(RETRY_CAUSES.indexOf(item.cause)).optionalU64(item.block)
    else if (item.kind === 'encoded') {
      const parts = item.parts.map((part) => (typeof part === 'string' ? shortLivedUtf8(part) : part))
      out.u32(parts.reduce((sum, { length }) => sum + length, 0))
      for (const part of parts) {
        if (part.length <= COPIED_BYTES_MAX) {
          out.raw(part)
          continue
        }
        done.push(out.done(), part)
        out = new LinkWriter()
      }
    } else if (item.kind === 'responded') out.text(item.json)
  }
  done.push(out.done())
  return done
}

function writeForward(out: LinkWriter, { reason, otherwise, blocks, prunedBelow }: ForwardItem): void {
  out.text(reason).text(otherwise).optionalU64(prunedBelow).u8(blocks.length)
  for (const block of blocks)
    if (block === undefined) out.u8(0)
    else out.u8(1).block(block)
}

/** Estimates the size up to the first part that is not copied, assuming ASCII text. */
function expectedBytes({ items }: RpcResponse): number {
  let bytes = 64
  for (const item of items) {
    bytes += item.kind === 'responded' ? 5 + item.json.length : 64
    if (item.kind !== 'encoded') continue
    for (const { length } of item.parts) {
      if (length > COPIED_BYTES_MAX) return bytes
      bytes += length
    }
  }
  return bytes
}

/**
 * Decodes a complete response.
 *
 * @param keep copies an encoded item's bytes if `bytes` is borrowed
 * @throws Fault link/malformed
 */
function decodeResponse(
  bytes: Uint8Array,
  memo: BlockMemo,
  keep?: (bytes: Uint8Array) => ByteParts,
): RpcResponse {
  const reader = new LinkReader(bytes)
  const head = readHead(reader, memo)
  const count = reader.u32()
  if (count > reader.remaining()) throw malformed('item count exceeds message length')
  const items: ResponseItem[] = []
  for (let i = 0; i < count; i++) items.push(decodeItem(reader, keep))
  reader.end()
  const { batch, block, verifiedNumber } = head
  // A replica's response has both fields, and an object literal is much cheaper than a spread.
  return block && verifiedNumber !== undefined ? { batch, block, verifiedNumber, items } : { ...head, items }
}

function readHead(reader: LinkReader, memo: BlockMemo | undefined): Omit<RpcResponse, 'items'> {
  const batch = reader.flag()
  const block = reader.flag() ? reader.block(memo) : undefined
  const verifiedNumber = reader.optionalU64()
  if (block && verifiedNumber !== undefined) return { batch, block, verifiedNumber }
  return {
    batch,
    ...(block !== undefined && { block }),
    ...(verifiedNumber !== undefined && { verifiedNumber }),
  }
}

function decodeItem(reader: LinkReader, keep = withoutCopy): ResponseItem {
  const tag = reader.u8()
  return withFlag(tag, decodeContent(kindOf(tag), reader, keep))
}

type ItemFlags = Pick<ResponseItem, 'usedClient' | 'isPortable'>

function kindOf(tag: number): (typeof KINDS)[number] {
  const kind = KINDS[tag & ~(USED_CLIENT | IS_PORTABLE)]
  if (kind === undefined) throw malformed(`unknown kind of item (${tag})`)
  return kind
}

function withFlag<T extends object>(tag: number, item: T): T & ItemFlags {
  if (tag & USED_CLIENT) Object.assign(item, { usedClient: true })
  return tag & IS_PORTABLE ? Object.assign(item, { isPortable: true as const }) : item
}

function decodeContent(
  kind: (typeof KINDS)[number],
  reader: LinkReader,
  keep: typeof withoutCopy,
): ResponseItem {
  if (kind === 'silent') return { kind }
  if (kind === 'streamed') throw malformed('streamed item in a buffered response')
  if (kind === 'forward') {
    const reason = toForwardReason(reader.text())
    const otherwise = reader.text()
    const prunedBelow = reader.optionalU64()
    const blocks = Array.from({ length: reader.u8() }, () => (reader.flag() ? reader.block() : undefined))
    return { kind, reason, otherwise, blocks, ...(prunedBelow !== undefined && { prunedBelow }) }
  }
  if (kind === 'retry') {
    const json = reader.text()
    const cause = reader.oneOf(RETRY_CAUSES)
    const block = reader.optionalU64()
    return { kind, json, cause, ...(block !== undefined && { block }) }
  }
  if (reader.peekLength() > TEXT_BYTES_MAX) return { kind: 'encoded', parts: keep(reader.sized()) }
  return { kind, json: reader.text() }
}
const withoutCopy = (bytes: Uint8Array): ByteParts => [bytes]

/** The start of a response that is too long to buffer. */
export interface StreamStart extends ItemFlags {
  readonly head: Omit<RpcResponse, 'items'>
  /** The first bytes of its only item, as a view into the piece. */
  readonly bytes: Uint8Array
}

/**
 * Inspects the first of several pieces and returns the start of a stream, or undefined if the response should
 * be buffered.
 *
 * @throws Fault link/malformed
 */
export function readStreamStart(
  bytes: Uint8Array,
  memo: BlockMemo,
  bufferedBytesMax: number,
): StreamStart | undefined {
  const reader = new LinkReader(bytes)
  const head = readHead(reader, memo)
  if (reader.u32() !== 1) return undefined
  const tag = reader.u8()
  const kind = kindOf(tag)
  const isLong = kind === 'streamed' || (kind === 'responded' && reader.u32() > bufferedBytesMax)
  return isLong ? withFlag(tag, { head, bytes: bytes.subarray(reader.at()) }) : undefined
}

/** A received piece. */
export interface Piece {
  readonly id: number
  readonly last: boolean
  readonly bytes: Uint8Array
}

/** A piece to send, as views into the encoded response. */
export interface OutgoingPiece {
  readonly last: boolean
  readonly parts: readonly Uint8Array[]
}

/** Splits an encoded response into pieces. Yields at least one. */
export function* piecesOf(response: readonly Uint8Array[]): Generator<OutgoingPiece> {
  let parts: Uint8Array[] = []
  let remaining = PIECE_BYTES_MAX
  for (const whole of response)
    for (let at = 0; at < whole.length; ) {
      if (remaining === 0) {
        yield { last: false, parts }
        parts = []
        remaining = PIECE_BYTES_MAX
      }
      const to = Math.min(whole.length, at + remaining)
      parts.push(whole.subarray(at, to))
      remaining -= to - at
      at = to
    }
  yield { last: true, parts }
}

/** Reassembles responses from the pieces received on one connection. */
export interface ResponseCollector {
  /**
   * Adds a piece, copying any bytes that must be retained, and returns the response if it is now complete.
   *
   * @throws Fault link/malformed if the incomplete responses together exceed the buffer limit
   */
  add(piece: Piece): RpcResponse | undefined
  /** Returns true if an earlier piece of this response is buffered. */
  has(id: number): boolean
  /** Returns the number of bytes buffered for an incomplete response. */
  bytesOf(id: number): number
  /** Discards the pieces of a cancelled request. */
  drop(id: number): void
}

/**
 * Creates the collector of one connection.
 *
 * @param chunks the pool for the pieces, which several collectors may share
 */
export function createResponseCollector(chunks: BufferPool): ResponseCollector {
  const memo = new BlockMemo()
  const unfinished = new TransientMap<number, ChunkBuffer>()
  let collectedBytes = 0
  const drop = (id: number): void => {
    const buffer = unfinished.get(id)
    if (buffer === undefined) return
    forget(id, buffer)
    buffer.free()
  }
  /** Holds the long items of a single-piece response while it is decoded. */
  let short: ChunkBuffer | undefined
  const keep = (item: Uint8Array): ByteParts => [(short ??= new ChunkBuffer(chunks)).add(item)]
  const decodeShort = (bytes: Uint8Array): RpcResponse => {
    const response = decodeResponse(bytes, memo, keep)
    if (short === undefined) return response
    const buffer = short
    short = undefined
    return withFree(response, buffer)
  }
  const forget = (id: number, buffer: ChunkBuffer): void => {
    collectedBytes -= buffer.length
    unfinished.delete(id)
  }
  return {
    drop,
    has: (id) => unfinished.has(id),
    bytesOf: (id) => unfinished.get(id)?.length ?? 0,
    add({ id, last, bytes }) {
      const before = unfinished.get(id)
      if (last && before === undefined) return decodeShort(bytes)
      const buffer = before ?? new ChunkBuffer(chunks)
      if (collectedBytes + bytes.length > COLLECTED_BYTES_MAX)
        throw malformed('incomplete responses exceed the buffer limit')
      if (before === undefined) unfinished.set(id, buffer)
      if (bytes.length > 0) buffer.add(bytes) // an empty piece would take a chunk, and not count
      collectedBytes += bytes.length
      if (!last) return undefined
      forget(id, buffer)
      const single = decodeSingle(buffer.parts, buffer.length, memo)
      if (single !== undefined) return withFree(single, buffer)
      const whole = concatBytes(...buffer.parts)
      buffer.free()
      return decodeResponse(whole, memo)
    },
  }
}

function withFree(response: RpcResponse, buffer: ChunkBuffer): RpcResponse {
  return Object.assign(response, { free: () => buffer.free() })
}

/** Holds the bytes of one response, copied from borrowed buffers into pooled chunks. */
export class ChunkBuffer {
  readonly parts: Uint8Array[] = []
  length = 0
  readonly #chunks: BufferPool
  #released = 0

  constructor(chunks: BufferPool) {
    this.#chunks = chunks
  }

  /** Appends a copy of `bytes`, and returns the copy. */
  add(bytes: Uint8Array): Uint8Array {
    const chunk = this.#chunks.take(bytes.length)
    chunk.set(bytes)
    this.parts.push(chunk)
    this.length += bytes.length
    return chunk
  }

  /** Releases the chunks that an earlier call has not released. */
  free(): void {
    while (this.#released < this.parts.length)
      this.#chunks.release(this.parts[this.#released++] as Uint8Array)
  }
}

/**
 * Decodes a response with one long item without concatenating its chunks. Returns undefined for any other
 * response.
 */
function decodeSingle(
  [first, ...others]: readonly Uint8Array[],
  length: number,
  memo: BlockMemo,
): RpcResponse | undefined {
  if (first === undefined) return undefined
  const reader = new LinkReader(first)
  const head = readHead(reader, memo)
  if (reader.u32() !== 1) return undefined
  const tag = reader.u8()
  if (kindOf(tag) !== 'responded') return undefined
  const itemBytes = reader.u32()
  const at = reader.at()
  if (itemBytes !== length - at) return undefined
  return Object.assign(head, {
    items: [withFlag(tag, { kind: 'encoded', parts: [first.subarray(at), ...others] } as const)],
  })
}
