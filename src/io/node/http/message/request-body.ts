/**
 * Reads bodies as they arrive, by length or in chunks (RFC 9112 §6, §7.1). A body is kept in one growing
 * array. With a list of pieces, a body sent byte by byte would cost the server a hundred times more than the
 * sender. Chunk extensions and trailers are ignored, but parsed strictly, because parsers disagree about
 * malformed ones.
 */
import type { HttpLimits } from '#io/node/http/limits.ts'
import { retain, viewOf } from './retained-bytes.ts'

export interface BodyReader {
  /** Consumes the body's bytes, starting at `from`. @returns the offset of the remaining bytes */
  take(bytes: Buffer, from: number): number
  /**
   * `more`: incomplete. `complete`: `body` is set. A number: the HTTP status with which to reject the
   * request.
   */
  readonly state: 'more' | 'complete' | number
  readonly body: Uint8Array
  /** The body bytes received so far. */
  readonly length: number
  /** The memory held until the body is complete. */
  readonly heldBytes: number
}

export type BodyLimits = Pick<HttpLimits, 'chunksMax' | 'chunkTextBytesMax'> & {
  readonly bodyBytesMax: number
}

const CAPACITY_MIN = 4_096
const EMPTY = new Uint8Array(0)

/**
 * Creates a reader for a body with a Content-Length.
 *
 * @param length within the size limit, which was checked with the head
 */
export function createSizedBody(length: number): BodyReader {
  const store = new GrowingBuffer()
  const reader = readerOf((bytes, from) => {
    const end = Math.min(bytes.length, from + length - store.length)
    if (store.length === 0 && end - from === length) reader.body = viewOf(retain(bytes.subarray(from, end)))
    else {
      store.add(bytes, from, end, length)
      store.publishTo(reader)
      if (store.length < length) return end
    }
    reader.state = 'complete'
    return end
  })
  if (length === 0) reader.state = 'complete'
  return reader
}

type MutableReader = { -readonly [Field in keyof BodyReader]: BodyReader[Field] }

/**
 * No getters: V8 allocates an object literal's getters in the old generation, where they would keep each body
 * alive.
 */
function readerOf(take: BodyReader['take']): MutableReader {
  return { take, state: 'more', body: EMPTY, length: 0, heldBytes: 0 }
}

/** What the chunked parser expects next. Everything but the data is a line. */
type Expected = 'size' | 'data' | 'end of data' | 'trailer'

const TAB = 9
const CR = 13
const LF = 10
const TOKEN = String.raw`[!#$%&'*+\-.^_\`|~\w]+`
/** Seven hex digits reach 256 MiB, which is above every limit here and exact as a number. */
const SIZE_LINE = new RegExp(
  String.raw`^([\da-f]{1,7})[\t ]*(?:;[\t ]*${TOKEN}(?:[\t ]*=[\t ]*(?:${TOKEN}|"(?:[^"\\]|\\.)*"))?[\t ]*)*$`,
  'i',
)
const TRAILER_LINE = new RegExp(`^${TOKEN}:`)
/** Bytes of each line that do not count as an extension: enough for a chunk size. */
const PLAIN_LINE_BYTES = 7

export function createChunkedBody({ bodyBytesMax, chunksMax, chunkTextBytesMax }: BodyLimits): BodyReader {
  const store = new GrowingBuffer()
  let state: BodyReader['state'] = 'more'
  let expected: Expected = 'size'
  let line = ''
  let sawCr = false
  let textBytes = 0
  let chunks = 0
  /** The remaining data bytes of the current chunk. */
  let left = 0

  const takeLineByte = (byte: number): void => {
    if (sawCr) {
      if (byte === LF) endLine()
      else state = 400
      line = ''
      sawCr = false
    } else if (byte === CR) sawCr = true
    else if (expected === 'end of data' || byte === 127 || (byte < 32 && byte !== TAB)) state = 400
    else {
      line += String.fromCharCode(byte)
      if (line.length > PLAIN_LINE_BYTES && ++textBytes > chunkTextBytesMax) state = 413
    }
  }

  const endLine = (): void => {
    if (expected === 'size') return beginChunk(SIZE_LINE.exec(line)?.[1])
    if (line === '') {
      if (expected === 'trailer') state = 'complete'
      else expected = 'size'
    } else if (expected !== 'trailer' || !TRAILER_LINE.test(line)) state = 400
  }

  const beginChunk = (size: string | undefined): void => {
    left = Number.parseInt(size ?? '', 16)
    if (size === undefined) state = 400
    else if (store.length + left > bodyBytesMax || ++chunks > chunksMax) state = 413
    else expected = left === 0 ? 'trailer' : 'data'
  }

  const reader = readerOf((bytes, from) => {
    let at = from
    while (at < bytes.length && state === 'more') {
      if (expected !== 'data') {
        takeLineByte(bytes[at++] as number)
        continue
      }
      const end = Math.min(bytes.length, at + left)
      store.add(bytes, at, end, bodyBytesMax)
      left -= end - at
      at = end
      if (left === 0) expected = 'end of data'
    }
    reader.state = state
    store.publishTo(reader)
    return at
  })
  return reader
}

/** A buffer that grows by doubling, so that a declared length costs no memory before the bytes arrive. */
export class GrowingBuffer {
  #held: Uint8Array = EMPTY
  length = 0

  get bytes(): Uint8Array {
    return this.#held.subarray(0, this.length)
  }
  get heldBytes(): number {
    return this.#held.length
  }

  add(bytes: Buffer, from: number, to: number, lengthMax: number): void {
    const needed = this.length + to - from
    if (needed > this.#held.length) {
      const grown = new Uint8Array(Math.min(lengthMax, Math.max(CAPACITY_MIN, this.#held.length * 2, needed)))
      grown.set(this.#held.subarray(0, this.length))
      this.#held = grown
    }
    this.#held.set(bytes.subarray(from, to), this.length)
    this.length = needed
  }

  publishTo(reader: MutableReader): void {
    reader.body = this.bytes
    reader.length = this.length
    reader.heldBytes = this.heldBytes
  }
}
