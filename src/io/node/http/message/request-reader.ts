/**
 * Parses one client's bytes into request heads and bodies. Unparsed bytes are kept in buffers of about their
 * own size, so that `heldBytes` reflects the client's real memory use.
 */
import type { HttpLimits } from '#io/node/http/limits.ts'
import type { HeadReader } from './head-reader.ts'
import { copyUnpooled, releaseRead, retain, viewOf } from './retained-bytes.ts'
import { type BodyReader, createChunkedBody, createSizedBody } from './request-body.ts'
import type { RequestHead } from './request-head.ts'
import { phraseOf } from './response-head.ts'
import type { HttpGate } from '#io/net/http.ts'

/**
 * The error response to an invalid request. The bytes that follow on the connection cannot be trusted to be a
 * request.
 */
export class Rejection {
  readonly status: number
  readonly text: string
  /** The request's `Origin`, if its head could be parsed. */
  readonly origin: string | undefined

  constructor(status: number, text: string, origin?: string) {
    this.origin = origin
    this.status = status
    this.text = text
  }
}

export const REQUEST_TIMEOUT = new Rejection(408, 'request timed out')

/** Builds the rejection of a request that is dropped to free memory. */
export function overloaded(gate: HttpGate | undefined): Rejection {
  return new Rejection(503, gate?.shed?.() ?? 'service unavailable')
}

export type ReaderLimits = HttpLimits & { readonly bodyBytesMax: number }

const EMPTY = Buffer.alloc(0)
const HEAD_END = Buffer.from('\r\n\r\n')
/** The start of HTTP/2's connection preface (RFC 9113 §3.4), which has the form of a request head. */
const HTTP2_PREFACE = 'PRI * HTTP/2.0'
const CR = 13
const LF = 10
const SPACE = 32

export class RequestReader {
  readonly #limits: ReaderLimits
  readonly #readHead: HeadReader
  #unparsed: Buffer = EMPTY
  /** Room for further reads behind the unparsed bytes, in their buffer. */
  #spareBytes = 0
  /** How many unparsed bytes have been searched for the end of a head. */
  #searchedBytes = 0
  /** The reader of a body that did not arrive together with its head. */
  #body: BodyReader | undefined
  #isFirstHead = true

  constructor(limits: ReaderLimits, readHead: HeadReader) {
    this.#limits = limits
    this.#readHead = readHead
  }

  /** Bytes received but not yet parsed. */
  get unparsedBytes(): number {
    return this.#unparsed.length
  }
  /** True if part of a head has arrived. */
  get isInHead(): boolean {
    return this.#searchedBytes > 0
  }
  /** The bytes of the current body received so far. */
  get bodyBytes(): number {
    return this.#body?.length ?? 0
  }
  get heldBytes(): number {
    const unparsedBytes = this.#unparsed.length === 0 ? 0 : this.#unparsed.buffer.byteLength
    return unparsedBytes + (this.#body?.heldBytes ?? 0)
  }

  /** Takes ownership of a read. The buffer grows geometrically, or each byte of a slow head would copy all before it. */
  add(bytes: Buffer): void {
    const kept = this.#unparsed.length
    if (kept === 0) return this.#replace(bytes)
    const length = kept + bytes.length
    if (bytes.length > this.#spareBytes) {
      const capacity = length + (length >> 1)
      this.#replace(copyUnpooled(this.#unparsed, capacity), capacity - kept)
    }
    const { buffer, byteOffset } = this.#unparsed
    this.#replace(Buffer.from(buffer, byteOffset, length), this.#spareBytes - bytes.length)
    bytes.copy(this.#unparsed, kept)
    releaseRead(bytes)
  }

  /** Call this before leaving unparsed bytes for a later turn. */
  keep(): void {
    if (this.#unparsed.length === 0) return
    const retained = retain(this.#unparsed)
    if (retained !== this.#unparsed) this.#replace(retained)
  }

  /** Removes and returns the buffered bytes. */
  clear(): Buffer {
    const left = this.#unparsed
    this.#unparsed = EMPTY
    this.#body = undefined
    return left
  }

  /** Parses the next head. Returns undefined if more bytes are needed. The preface of HTTP/2 stays unparsed. */
  takeHead(): RequestHead | Rejection | 'http2' | undefined {
    const bytes = this.#unparsed
    const { headBytesMax, bodyBytesMax } = this.#limits
    const from = leadingEmptyLine(bytes)
    if (from === undefined) return new Rejection(400, 'not an HTTP request')
    if (bytes.length === from) return undefined
    const end = bytes.indexOf(HEAD_END, Math.max(from, this.#searchedBytes - HEAD_END.length + 1))
    if (end < 0 || end - from > headBytesMax) {
      if (bytes.length - from > headBytesMax) {
        // An earlier request may have its body in the same buffer.
        if (this.#isFirstHead) releaseRead(Buffer.from(this.clear().buffer))
        return new Rejection(431, `request head exceeds ${headBytesMax} bytes`)
      }
      this.#searchedBytes = bytes.length
      return undefined
    }
    const head = this.#readHead(bytes, from, end)
    if (head === 505 && this.#isFirstHead && bytes.toString('latin1', 0, end) === HTTP2_PREFACE)
      return 'http2'
    this.#isFirstHead = false
    if (typeof head === 'number') return new Rejection(head, phraseOf(head))
    this.#advance(end + HEAD_END.length)
    this.#searchedBytes = 0
    return head.length > bodyBytesMax ? tooLarge(head, bodyBytesMax) : head
  }

  hasBody({ chunked, length }: RequestHead): boolean {
    return !chunked && this.#unparsed.length >= length
  }

  /** Returns a body that has fully arrived, without consuming it. */
  peekBody(head: RequestHead): Uint8Array | undefined {
    return this.hasBody(head) ? viewOf(this.#unparsed.subarray(0, head.length)) : undefined
  }

  /** Discards a body that has fully arrived. */
  skipBody({ length }: RequestHead): void {
    this.#advance(length)
  }

  /** Reads the body of `head`. Returns undefined if more bytes are needed. */
  takeBody(head: RequestHead): Uint8Array | Rejection | undefined {
    if (this.#body === undefined) {
      if (this.hasBody(head)) {
        const all = this.#unparsed
        const body = viewOf(retain(all.length === head.length ? all : all.subarray(0, head.length)))
        this.#advance(head.length)
        return body
      }
      this.#body = head.chunked ? createChunkedBody(this.#limits) : createSizedBody(head.length)
    }
    const reader = this.#body
    this.#advance(reader.take(this.#unparsed, 0))
    if (reader.state === 'more') return undefined
    if (reader.state === 413) return tooLarge(head, this.#limits.bodyBytesMax)
    if (reader.state !== 'complete') return new Rejection(reader.state, 'malformed chunked body')
    this.#body = undefined
    return reader.body
  }

  #replace(unparsed: Buffer, spareBytes = 0): void {
    this.#unparsed = unparsed
    this.#spareBytes = spareBytes
  }

  #advance(by: number): void {
    this.#unparsed = this.#unparsed.length === by ? EMPTY : this.#unparsed.subarray(by)
  }
}

/**
 * RFC 9112 §2.2 allows one empty line before a request. Undefined if the bytes cannot begin a request, for
 * example a TLS hello.
 */
function leadingEmptyLine(bytes: Buffer): number | undefined {
  let from = 0
  if (bytes[0] === CR) {
    if (bytes.length === 1) return 1 // the LF has not arrived yet
    if (bytes[1] !== LF) return undefined
    from = 2
  }
  // A Drover handshake starts with a length whose low byte may be a letter, and would wait for the end of a head.
  if ((bytes[from + 1] ?? SPACE) < SPACE) return undefined
  const first = bytes[from]
  return first === undefined || (first >= 65 && first <= 90) ? from : undefined
}

/** Uses geth's wording. */
export function tooLarge(
  { chunked, length, headers }: Pick<RequestHead, 'chunked' | 'length' | 'headers'>,
  bytesMax: number,
): Rejection {
  return new Rejection(
    413,
    `content length too large (${chunked ? 'chunked' : length}>${bytesMax})`,
    headers['origin'],
  )
}
