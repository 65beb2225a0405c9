/**
 * Answers on the link. An answer travels in pieces, so that a large one does not delay small ones on the same
 * stream. The sender sends one piece of each waiting answer in turn, and the receiver collects them by
 * request id. Neither end concatenates long data: sent pieces are views of the encoded bytes, and received
 * pieces are held in pooled chunks.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { ByteStream } from '#lib/byte-stream.ts'
import { concatBytes, fromUtf8, joinParts, type Parts, utf8 } from '#lib/bytes.ts'
import type { Chunks } from '#lib/chunks.ts'
import { TransientMap } from '#lib/transient-map.ts'
import { BlockMemo, LinkReader, LinkWriter, malformed } from './bytes.ts'

/** Bytes of one piece: 64 KiB with its envelope. */
export const PIECE_BYTES_MAX = 64 * 1024 - 16
/** A longer text stays bytes: the gateway passes it on unread. */
const TEXT_BYTES_MAX = 1_024
/** Bytes that a receiver holds of all unfinished answers of one link. A long single answer of a replica is passed on instead. */
export const COLLECTED_BYTES_MAX = 64 * 1024 * 1024
/** Parts up to this length are copied onto the end of the preceding bytes. */
const COPIED_BYTES_MAX = 4_096
/** Of the chunks that answers are collected in: two hold a piece. */
export const CHUNK_BYTES = PIECE_BYTES_MAX / 2

/** The shape of `Answer` in rpc/answer.ts, which this layer may not name. */
export interface LinkAnswer {
  readonly batch: boolean
  readonly items: readonly LinkItem[]
  readonly block?: BlockRef
  readonly verifiedNumber?: number
  /** Gives back the chunks in which encoded items lie, after their last read. Without this call they wait for the garbage collector. */
  readonly free?: () => void
}

/** The response of a master to its only call, as text. Undefined where it says `retry`. */
export function responseText({ items: [item], free }: LinkAnswer): string | undefined {
  if (item?.kind !== 'answered' && item?.kind !== 'encoded') return undefined
  const text = item.kind === 'answered' ? item.json : fromUtf8(joinParts(item.parts))
  free?.()
  return text
}

export type LinkItem =
  | { readonly kind: 'answered'; readonly json: string }
  | { readonly kind: 'encoded'; readonly parts: Parts }
  /** The only item of its answer. */
  | { readonly kind: 'streamed'; readonly stream: ByteStream }
  | { readonly kind: 'silent' }
  | { readonly kind: 'forward'; readonly request: string; readonly otherwise: string }
  | { readonly kind: 'retry'; readonly json: string }

const KINDS = ['answered', 'silent', 'forward', 'retry', 'streamed'] as const
/** A replica's single item up to this length is collected whole; the gateway passes a longer one on as it comes. */
export const WHOLE_BYTES_MAX = 1024 * 1024

/**
 * The answer's bytes as consecutive parts. Long encoded items are not copied. The bytes of a streamed item
 * follow these, up to the last piece.
 */
export function encodeAnswer(answer: LinkAnswer, memo?: BlockMemo): Uint8Array[] {
  const done: Uint8Array[] = []
  let out = new LinkWriter(expectedBytes(answer))
  out.u8(answer.batch ? 1 : 0)
  out.u8(answer.block === undefined ? 0 : 1)
  if (answer.block !== undefined) out.block(answer.block, memo)
  out.optionalU64(answer.verifiedNumber)
  out.u32(answer.items.length)
  for (const item of answer.items) {
    // Long or short, on the wire an answer is its bytes.
    out.u8(KINDS.indexOf(item.kind === 'encoded' ? 'answered' : item.kind))
    if (item.kind === 'forward') out.text(item.request).text(item.otherwise)
    else if (item.kind === 'encoded') {
      const parts = item.parts.map((part) => (typeof part === 'string' ? utf8(part) : part))
      out.u32(parts.reduce((sum, { length }) => sum + length, 0))
      for (const part of parts) {
        if (part.length <= COPIED_BYTES_MAX) {
          out.raw(part)
          continue
        }
        done.push(out.done(), part)
        out = new LinkWriter()
      }
    } else if (item.kind !== 'silent' && item.kind !== 'streamed') out.text(item.json)
  }
  done.push(out.done())
  return done
}

/** The size of an answer whose texts are ASCII, without its encoded items. */
function expectedBytes({ items }: LinkAnswer): number {
  let bytes = 64
  for (const item of items) bytes += item.kind === 'answered' ? 5 + item.json.length : 64
  return bytes
}

/**
 * @param keep copies an encoded item's bytes if `bytes` is borrowed
 * @throws Fault wire/link
 */
function decodeAnswer(bytes: Uint8Array, memo: BlockMemo, keep?: (bytes: Uint8Array) => Parts): LinkAnswer {
  const reader = new LinkReader(bytes)
  const head = readHead(reader, memo)
  const count = reader.u32()
  if (count > reader.remaining()) throw malformed('more items than bytes')
  const items: LinkItem[] = []
  for (let i = 0; i < count; i++) items.push(decodeItem(reader, keep))
  reader.end()
  const { batch, block, verifiedNumber } = head
  // A replica's answer has both, and a literal is much cheaper than a spread.
  return block && verifiedNumber !== undefined ? { batch, block, verifiedNumber, items } : { ...head, items }
}

function readHead(reader: LinkReader, memo: BlockMemo | undefined): Omit<LinkAnswer, 'items'> {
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

function decodeItem(reader: LinkReader, keep = asItIs): LinkItem {
  const kind = reader.oneOf(KINDS)
  if (kind === 'silent') return { kind }
  if (kind === 'streamed') throw malformed('a stream in an answer that is whole')
  if (kind === 'forward') return { kind, request: reader.text(), otherwise: reader.text() }
  if (kind === 'answered' && reader.nextLength() > TEXT_BYTES_MAX)
    return { kind: 'encoded', parts: keep(reader.sized()) }
  return { kind, json: reader.text() }
}
const asItIs = (bytes: Uint8Array): Parts => [bytes]

/** The beginning of an answer that is too long to be collected. */
export interface Begun {
  readonly head: Omit<LinkAnswer, 'items'>
  /** The first bytes of its only item, a view of the piece. */
  readonly bytes: Uint8Array
}

/** Reads the first of several pieces. Undefined where the answer is to be collected. @throws Fault wire/link */
export function readBegun(bytes: Uint8Array, memo: BlockMemo): Begun | undefined {
  const reader = new LinkReader(bytes)
  const head = readHead(reader, memo)
  if (reader.u32() !== 1) return undefined
  const kind = reader.oneOf(KINDS)
  const isLong = kind === 'streamed' || (kind === 'answered' && reader.u32() > WHOLE_BYTES_MAX)
  return isLong ? { head, bytes: bytes.subarray(reader.at()) } : undefined
}

/** A piece as it is read. */
export interface Piece {
  readonly id: number
  readonly last: boolean
  readonly bytes: Uint8Array
}

/** A piece to be sent: views of the answer's parts. */
export interface PieceParts {
  readonly last: boolean
  readonly parts: readonly Uint8Array[]
}

/** The pieces of an answer, in order; at least one. */
export function* piecesOf(answer: readonly Uint8Array[]): Generator<PieceParts> {
  let parts: Uint8Array[] = []
  let room = PIECE_BYTES_MAX
  for (const whole of answer)
    for (let at = 0; at < whole.length; ) {
      if (room === 0) {
        yield { last: false, parts }
        parts = []
        room = PIECE_BYTES_MAX
      }
      const to = Math.min(whole.length, at + room)
      parts.push(whole.subarray(at, to))
      room -= to - at
      at = to
    }
  yield { last: true, parts }
}

/** Puts the pieces of one stream together again. */
export interface AnswerCollector {
  /**
   * The answer when `piece`, whose bytes are copied where they are kept, completes it.
   * @throws Fault wire/link where all unfinished answers are too large
   */
  add(piece: Piece): LinkAnswer | undefined
  /** A piece of this answer has come before. */
  has(id: number): boolean
  /** Bytes of an unfinished answer. */
  bytesOf(id: number): number
  /** Forgets the pieces of a cancelled request. */
  drop(id: number): void
}

/** @param chunks of CHUNK_BYTES; several collectors may have them together */
export function createAnswerCollector(chunks: Chunks): AnswerCollector {
  const memo = new BlockMemo()
  const unfinished = new TransientMap<number, Kept>()
  let collectedBytes = 0
  const drop = (id: number): void => {
    const kept = unfinished.get(id)
    if (kept === undefined) return
    forget(id, kept)
    kept.free()
  }
  /** Where the long items of an answer in one piece lie. */
  let short: Kept | undefined
  const keep = (item: Uint8Array): Parts => (short ??= new Kept(chunks)).add(item)
  const decodeShort = (bytes: Uint8Array): LinkAnswer => {
    const answer = decodeAnswer(bytes, memo, keep)
    if (short === undefined) return answer
    const kept = short
    short = undefined
    return freeing(answer, kept)
  }
  const forget = (id: number, kept: Kept): void => {
    collectedBytes -= kept.length
    unfinished.delete(id)
  }
  return {
    drop,
    has: (id) => unfinished.has(id),
    bytesOf: (id) => unfinished.get(id)?.length ?? 0,
    add({ id, last, bytes }) {
      const before = unfinished.get(id)
      if (last && before === undefined) return decodeShort(bytes)
      const kept = before ?? new Kept(chunks)
      if (collectedBytes + bytes.length > COLLECTED_BYTES_MAX)
        throw malformed('more unfinished answers than fit')
      if (before === undefined) unfinished.set(id, kept)
      kept.add(bytes)
      collectedBytes += bytes.length
      if (!last) return undefined
      forget(id, kept)
      const single = decodeSingle(kept.parts, kept.length, memo)
      if (single !== undefined) return freeing(single, kept)
      const whole = concatBytes(...kept.parts)
      kept.free()
      return decodeAnswer(whole, memo)
    },
  }
}

function freeing(answer: LinkAnswer, kept: Kept): LinkAnswer {
  return Object.assign(answer, { free: () => kept.free() })
}

/** Bytes of one answer, copied from what was lent. */
export class Kept {
  readonly parts: Uint8Array[] = []
  length = 0
  readonly #chunks: Chunks
  #taken: Uint8Array[] = []

  constructor(chunks: Chunks) {
    this.#chunks = chunks
  }

  /** The parts that hold them now. */
  add(bytes: Uint8Array): Uint8Array[] {
    const from = this.parts.length
    const { bytesEach } = this.#chunks
    for (let at = 0; at < bytes.length; at += bytesEach)
      this.parts.push(this.#copy(bytes.subarray(at, at + bytesEach)))
    this.length += bytes.length
    return this.parts.slice(from)
  }

  free(): void {
    const taken = this.#taken
    this.#taken = []
    for (const chunk of taken) this.#chunks.give(chunk)
  }

  /** Data shorter than half a chunk gets its own array, because it would waste the rest of the chunk. */
  #copy(bytes: Uint8Array): Uint8Array {
    if (bytes.length < this.#chunks.bytesEach / 2) return bytes.slice()
    const chunk = this.#chunks.take()
    this.#taken.push(chunk)
    chunk.set(bytes)
    return bytes.length === chunk.length ? chunk : chunk.subarray(0, bytes.length)
  }
}

/** One long item, which is not needed in one piece; undefined for any other answer. */
function decodeSingle(
  [first, ...others]: readonly Uint8Array[],
  length: number,
  memo: BlockMemo,
): LinkAnswer | undefined {
  if (first === undefined) return undefined
  const reader = new LinkReader(first)
  const head = readHead(reader, memo)
  if (reader.u32() !== 1 || reader.oneOf(KINDS) !== 'answered') return undefined
  const itemBytes = reader.u32()
  const at = reader.at()
  if (itemBytes !== length - at) return undefined
  return Object.assign(head, {
    items: [{ kind: 'encoded', parts: [first.subarray(at), ...others] } as const],
  })
}
