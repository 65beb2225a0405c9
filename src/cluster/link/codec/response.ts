/**
 * Codec for responses on the link. A response has one item for each call of the request. An item is a
 * JSON-RPC response, as text (`responded`), bytes (`encoded`) or a stream. It can also ask the gateway to
 * `forward` the call or to `retry` it, or be `silent` because the call was a notification.
 *
 * A response is split into pieces so that a large one does not delay small ones on the same connection. The
 * sender interleaves the pieces of all pending responses, and the receiver reassembles them by request id.
 * Neither end concatenates long data: sent pieces are views of the encoded bytes, and received pieces are
 * held in buffers from a pool, which this file calls chunks.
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
import { BlockMemo, LinkReader, LinkWriter, malformed, type Mutable } from './bytes.ts'

/** Maximum payload of a piece, which is at most 64 KiB with its envelope. */
export const PIECE_BYTES_MAX = 64 * 1024 - 16
/**
 * Maximum length of an item that is decoded to a string. Longer items stay bytes. The HTTP server writes
 * shorter ones, such as most receipts, as strings anyway.
 */
export const TEXT_BYTES_MAX = 8_192
/**
 * Limit on the bytes that a receiver buffers for all incomplete responses of one link. A replica's long
 * single response is streamed instead.
 */
export const COLLECTED_BYTES_MAX = 64 * 1024 * 1024
/** Maximum length of a part that the encoder copies. A longer part is sent as an array of its own. */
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

/** Releases the stream or the buffers of a response that nobody will read. */
export function discard({ items: [item], free }: RpcResponse): void {
  if (item?.kind === 'streamed') item.stream.cancel()
  free?.()
}

/** The kinds of items on the wire. An item starts with a tag byte, which is the index of its kind plus flag bits. */
const KINDS = ['responded', 'silent', 'forward', 'retry', 'streamed'] as const
/**
 * The bits of an item's tag for `usedClient` (the replica has queried a node) and `isPortable` (it is a
 * portable call).
 */
const USED_CLIENT = 0x80
const IS_PORTABLE = 0x40
/** A replica's single item is buffered up to this length. The gateway streams longer ones as they arrive. */
export const UNSTREAMED_BYTES_MAX = 1024 * 1024

/**
 * Encodes a response as consecutive byte arrays, without copying long encoded items. The bytes of a streamed
 * item follow these arrays, up to the last piece.
 *
 * @param memo caches the encoding of the connection's last block reference
 */
export function encodeResponse(response: RpcResponse, memo?: BlockMemo): Uint8Array[] {
  const done: Uint8Array[] = []
  let out = new LinkWriter(expectedBytes(response))
  out.flag(response.batch)
  out.flag(response.block !== undefined)
  if (response.block !== undefined) out.block(response.block, memo)
  out.optionalU64(response.verifiedNumber)
  out.u32(response.items.length)

  for (const item of response.items) {
    out.u8(tagOf(item))
    switch (item.kind) {
      case 'responded':
        out.text(item.json)
        break
      case 'encoded':
        out = writeEncoded(out, item.parts, done)
        break
      case 'forward':
        writeForward(out, item)
        break
      case 'retry':
        out.text(item.json).u8(RETRY_CAUSES.indexOf(item.cause)).optionalU64(item.block)
        break
      case 'silent':
      case 'streamed':
        break
    }
  }

  done.push(out.done())
  return done
}

/** Returns an item's tag byte. An `encoded` item is tagged as `responded`, because both have the same wire format. */
function tagOf(item: ResponseItem): number {
  const flags = (item.usedClient ? USED_CLIENT : 0) | (item.isPortable ? IS_PORTABLE : 0)
  return KINDS.indexOf(item.kind === 'encoded' ? 'responded' : item.kind) | flags
}

/**
 * Writes the length and the parts of an encoded item, and returns the writer to continue with. A long part is not
 * copied: it is appended to `done` after the bytes written so far, and a new writer takes over.
 */
function writeEncoded(writer: LinkWriter, itemParts: ByteParts, done: Uint8Array[]): LinkWriter {
  const parts = itemParts.map((part) => (typeof part === 'string' ? shortLivedUtf8(part) : part))
  let out = writer
  out.u32(parts.reduce((sum, { length }) => sum + length, 0))

  for (const part of parts) {
    if (part.length <= COPIED_BYTES_MAX) {
      out.raw(part)
    } else {
      done.push(out.done(), part)
      out = new LinkWriter()
    }
  }
  return out
}

function writeForward(out: LinkWriter, { reason, otherwise, blocks, prunedBelow }: ForwardItem): void {
  out.text(reason).text(otherwise).optionalU64(prunedBelow).u8(blocks.length)
  for (const block of blocks) {
    out.flag(block !== undefined)
    if (block !== undefined) out.block(block)
  }
}

/** Estimates the size up to the first part that is not copied, assuming ASCII text. */
function expectedBytes({ items }: RpcResponse): number {
  // Allow a round number of bytes for the fields before the items, and for each item that is not text.
  const fieldBytes = 64
  // A text item starts with its tag and its length.
  const textPrefixBytes = 1 + 4

  let bytes = fieldBytes
  for (const item of items) {
    bytes += item.kind === 'responded' ? textPrefixBytes + item.json.length : fieldBytes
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
 * @param keep copies an encoded item's bytes. It is needed if the connection will reuse the buffer of
 *   `bytes`.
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

  // Use an object literal for a replica's response, which has both fields, because a spread costs much more.
  const { batch, block, verifiedNumber } = head
  return block && verifiedNumber !== undefined ? { batch, block, verifiedNumber, items } : { ...head, items }
}

/** Reads the fields of a response that precede its items. */
function readHead(reader: LinkReader, memo: BlockMemo | undefined): Omit<RpcResponse, 'items'> {
  const batch = reader.flag()
  const block = reader.flag() ? reader.block(memo) : undefined
  const verifiedNumber = reader.optionalU64()
  if (block && verifiedNumber !== undefined) return { batch, block, verifiedNumber }

  const head: Mutable<Omit<RpcResponse, 'items'>> = { batch }
  if (block !== undefined) head.block = block
  if (verifiedNumber !== undefined) head.verifiedNumber = verifiedNumber
  return head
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

/** Sets the flags of a tag on `item`, and returns the same object. */
function withFlag<T extends object>(tag: number, item: T): T & ItemFlags {
  if (tag & USED_CLIENT) Object.assign(item, { usedClient: true })
  return tag & IS_PORTABLE ? Object.assign(item, { isPortable: true as const }) : item
}

/** Decodes what follows an item's tag. `keep` retains the bytes of a long item. */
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
  // A `responded` item continues with its length.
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
  for (const whole of response) {
    let at = 0
    while (at < whole.length) {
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

  const forget = (id: number, buffer: ChunkBuffer): void => {
    collectedBytes -= buffer.length
    unfinished.delete(id)
  }

  const drop = (id: number): void => {
    const buffer = unfinished.get(id)
    if (buffer === undefined) return
    forget(id, buffer)
    buffer.free()
  }

  /** Holds the long items of a single-piece response while it is decoded. */
  let keptItems: ChunkBuffer | undefined
  const keep = (item: Uint8Array): ByteParts => {
    keptItems ??= new ChunkBuffer(chunks)
    return [keptItems.add(item)]
  }

  /**
   * Decodes a response that fits one piece. Its long items are copied, because the connection reuses the
   * piece's buffer.
   */
  const decodeOnePiece = (bytes: Uint8Array): RpcResponse => {
    const response = decodeResponse(bytes, memo, keep)
    if (keptItems === undefined) return response

    const buffer = keptItems
    keptItems = undefined
    return withFree(response, buffer)
  }

  return {
    drop,
    has: (id) => unfinished.has(id),
    bytesOf: (id) => unfinished.get(id)?.length ?? 0,
    add({ id, last, bytes }) {
      const before = unfinished.get(id)
      if (last && before === undefined) return decodeOnePiece(bytes)

      const buffer = before ?? new ChunkBuffer(chunks)
      if (collectedBytes + bytes.length > COLLECTED_BYTES_MAX)
        throw malformed('incomplete responses exceed the buffer limit')
      if (before === undefined) unfinished.set(id, buffer)

      // Skip an empty piece, which would take a chunk without counting towards the limit.
      if (bytes.length > 0) buffer.add(bytes)
      collectedBytes += bytes.length
      if (!last) return undefined

      forget(id, buffer)
      return decodeCollected(buffer, memo)
    },
  }
}

/** Decodes a response from all of its pieces. `buffer` is freed at once, or else with the response. */
function decodeCollected(buffer: ChunkBuffer, memo: BlockMemo): RpcResponse {
  const single = decodeSingle(buffer.parts, buffer.length, memo)
  if (single !== undefined) return withFree(single, buffer)

  const whole = concatBytes(...buffer.parts)
  buffer.free()
  return decodeResponse(whole, memo)
}

function withFree(response: RpcResponse, buffer: ChunkBuffer): RpcResponse {
  return Object.assign(response, { free: () => buffer.free() })
}

/** Holds the bytes of one response, copied into pooled chunks from buffers that the connection will reuse. */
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

  const item = withFlag(tag, { kind: 'encoded', parts: [first.subarray(at), ...others] } as const)
  return Object.assign(head, { items: [item] })
}
