/**
 * Incremental readers of HTTP responses and WebSocket messages, for the load generator. They pass a body on in
 * pieces, without copying it. Node's own clients are slower than the servers that they would measure.
 */
const HEAD_END = '\r\n\r\n'
const LINE_END = '\r\n'
/** The bits of a WebSocket frame's first two bytes (RFC 6455, section 5.2). */
const FRAME = { final: 0x80, control: 0x08, length: 0x7f, length16: 126, length64: 127 }
const SWITCHING_PROTOCOLS = 'HTTP/1.1 101'

export interface ResponseListener {
  /** Receives the status line and the headers of an HTTP response. */
  onHead(head: string): void
  /** Receives a piece of a body or a message, which is valid only during the call. */
  onBody(piece: Buffer): void
  onEnd(): void
}

/** Reads the responses of one connection. After the status 101, it reads WebSocket messages. */
export class ResponseReader {
  readonly #listener: ResponseListener
  /** What introduces the next piece of a body. */
  #expected: 'head' | 'chunk' | 'frame' = 'head'
  #bodyBytesLeft = 0
  #endsAfterBody = false
  /** The start of an incomplete head, chunk size or frame header. */
  #pending: Buffer | undefined

  constructor(listener: ResponseListener) {
    this.#listener = listener
  }

  push(received: Buffer): void {
    const bytes = this.#pending === undefined ? received : Buffer.concat([this.#pending, received])
    this.#pending = undefined

    for (let at = 0; at < bytes.length;) {
      const next = this.#bodyBytesLeft > 0 ? this.#readBody(bytes, at) : this.#readPrefix(bytes, at)
      if (next === undefined) {
        this.#pending = Buffer.from(bytes.subarray(at))
        return
      }
      at = next
      if (this.#bodyBytesLeft === 0 && this.#endsAfterBody) {
        this.#endsAfterBody = false
        this.#listener.onEnd()
      }
    }
  }

  #readBody(bytes: Buffer, at: number): number {
    const piece = bytes.subarray(at, at + this.#bodyBytesLeft)
    this.#bodyBytesLeft -= piece.length
    this.#listener.onBody(piece)
    return at + piece.length
  }

  /** Returns the offset after the prefix, or undefined if it is incomplete. */
  #readPrefix(bytes: Buffer, at: number): number | undefined {
    switch (this.#expected) {
      case 'head':
        return this.#readHead(bytes, at)
      case 'chunk':
        return this.#readChunkSize(bytes, at)
      case 'frame':
        return this.#readFrameHeader(bytes, at)
    }
  }

  #readHead(bytes: Buffer, at: number): number | undefined {
    const end = bytes.indexOf(HEAD_END, at)
    if (end < 0) return undefined
    const head = bytes.toString('latin1', at, end)
    const length = /\r\ncontent-length: *(\d+)/i.exec(head)?.[1]

    if (head.startsWith(SWITCHING_PROTOCOLS)) this.#expected = 'frame'
    else if (length === undefined) this.#expected = 'chunk'
    else this.#expectBody(Number(length), true)
    this.#listener.onHead(head)
    return end + HEAD_END.length
  }

  #readChunkSize(bytes: Buffer, at: number): number | undefined {
    // The search skips the line end of the previous chunk, which the parser takes for white space.
    const end = bytes.indexOf(LINE_END, at + 1)
    if (end < 0) return undefined
    const size = Number.parseInt(bytes.toString('latin1', at, end), 16)
    const next = end + (size === 0 ? HEAD_END : LINE_END).length
    if (next > bytes.length) return undefined

    if (size === 0) this.#expected = 'head'
    this.#expectBody(size, size === 0)
    return next
  }

  #readFrameHeader(bytes: Buffer, at: number): number | undefined {
    if (at + 2 > bytes.length) return undefined
    const flags = bytes.readUInt8(at)
    let length = bytes.readUInt8(at + 1) & FRAME.length
    const extraBytes = { [FRAME.length16]: 2, [FRAME.length64]: 8 }[length] ?? 0
    const next = at + 2 + extraBytes
    if (next > bytes.length) return undefined
    if (extraBytes > 0)
      length = extraBytes === 2 ? bytes.readUInt16BE(next - 2) : bytes.readUInt32BE(next - 4)

    if (flags & FRAME.control) return next + length > bytes.length ? undefined : next + length
    this.#expectBody(length, (flags & FRAME.final) !== 0)
    return next
  }

  #expectBody(bytes: number, isLast: boolean): void {
    this.#bodyBytesLeft = bytes
    this.#endsAfterBody = isLast
  }
}
