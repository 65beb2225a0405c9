/**
 * The write buffer of one HTTP connection.
 *
 * Small responses are collected in a Latin-1 string, because Node writes such a string in one call from the
 * stack. Large responses are written as bytes in pieces, so that the progress of a slow client is visible.
 * Bytes that the OS has not accepted are counted; while there are too many, the connection serves no further
 * requests.
 */
import type { Socket } from 'node:net'
import type { ByteParts } from '#lib/bytes.ts'
import { DirectWriter } from '#io/node/net/direct/direct-write.ts'
import { bufferOf, coalesceParts } from '#io/node/net/direct/pieces.ts'
import { flushShortWrites, type ShortWriter, writeShort } from '#io/node/net/direct/short-writes.ts'
import type { HttpResponse, BufferedBody } from '#io/net/http.ts'

/** Node writes a string up to this size from the stack, and copies a longer one to the heap first. */
const TEXT_BYTES_MAX = 16_384
const PIECE_BYTES = 256 * 1024
const EMPTY = Buffer.alloc(0)
/** The bytes with which every response begins. */
const HEAD_START = 'HTTP/1.1 '

export class ResponseSender implements ShortWriter {
  readonly #socket: Socket
  /** For `writeShort` only, as are `isWaiting`, `queue` and `onQueued`. */
  readonly direct: DirectWriter
  /** Called with each change of `unreadBytes`. */
  readonly #onUnread: (changeBytes: number) => void
  #text = ''
  /** The unwritten remainder of a large response. */
  #rest: Buffer[] = []
  /** Callbacks to run once the bytes of large responses are no longer needed. */
  #releaseCallbacks: (() => void)[] = []
  /** Callbacks to run once the OS has accepted these responses in full. */
  #sentCallbacks: (() => void)[] = []
  #flushPlanned = false
  /** How many bytes of the next response `probe` has written. */
  #probedBytes = 0
  isWaiting = false
  #closed = false
  /** True under backpressure: wait for `drained`. */
  blocked = false
  /** Bytes written but not yet accepted by the OS. */
  unreadBytes = 0

  constructor(socket: Socket, onUnread: (changeBytes: number) => void) {
    this.#socket = socket
    this.direct = new DirectWriter(socket)
    this.#onUnread = onUnread
  }

  /** True if the whole response has been handed to the socket. */
  get written(): boolean {
    return this.#rest.length === 0
  }

  put(
    head: string,
    { body, taken, sent }: Pick<HttpResponse<BufferedBody>, 'body' | 'taken' | 'sent'>,
    bodyBytes: number,
  ): void {
    const parts = typeof body === 'string' || body instanceof Uint8Array ? [body] : body
    if (bodyBytes <= TEXT_BYTES_MAX / 2) {
      this.putText(
        head + (typeof body === 'string' && body.length === bodyBytes ? body : parts.map(toLatin1).join('')),
      )
      if (sent !== undefined) this.#sentCallbacks.push(sent)
      return taken?.()
    }
    this.flush()
    // Register them after the flush, which would otherwise run them with those of earlier responses.
    if (taken !== undefined) this.#releaseCallbacks.push(taken)
    if (sent !== undefined) this.#sentCallbacks.push(sent)
    this.#rest = this.direct.writeAll(coalesceParts([Buffer.from(this.#unprobed(head), 'latin1'), ...parts]))
    this.#socket.cork()
    this.#writeRest()
    this.#socket.uncork()
    this.#countUnread()
  }

  /**
   * Sends parts of a stream or of an upgraded connection.
   *
   * @param taken called when the OS has accepted the parts, which must not be modified until then
   */
  send(parts: ByteParts, taken?: () => void): void {
    if (this.isWaiting) flushShortWrites()
    const isClear =
      this.unreadBytes === 0 && !this.blocked && this.#text === '' && this.#socket.writableLength === 0
    if (isClear && writeShort(parts, this)) {
      if (taken === undefined) return
      this.#releaseCallbacks.push(taken)
      return this.#countUnread()
    }
    if (taken !== undefined) this.#releaseCallbacks.push(taken)
    this.#socket.cork()
    this.#writeText()
    for (const piece of coalesceParts(parts)) this.#enqueue(piece)
    this.#writeRest()
    this.#socket.uncork()
    this.#countUnread()
  }

  putText(text: string): void {
    if (this.#text.length + text.length > TEXT_BYTES_MAX) this.flush()
    this.#text += this.#unprobed(text)
  }

  /**
   * Writes the next byte of a response that is not ready yet. A client that has closed the connection replies with
   * a reset, which fails a later write. Call it only between responses.
   */
  probe(): void {
    this.flush()
    if (this.unreadBytes > 0 || this.#probedBytes === HEAD_START.length) return
    this.#text = HEAD_START.charAt(this.#probedBytes++)
    this.flush()
  }

  #unprobed(head: string): string {
    if (this.#probedBytes === 0) return head
    const rest = head.slice(this.#probedBytes)
    this.#probedBytes = 0
    return rest
  }

  flush(): void {
    if (this.#text === '') return
    this.#writeText()
    this.#countUnread()
  }

  /**
   * Flushes right after the current microtasks, so that responses that become ready together share one write.
   */
  flushSoon(): void {
    if (this.#text === '' || this.#flushPlanned) return
    this.#flushPlanned = true
    process.nextTick(() => {
      this.#flushPlanned = false
      this.flush()
    })
  }

  /** Handles the socket's `drain` event. Returns true if more can be written. */
  drained(): boolean {
    this.blocked = false
    this.#writeRest()
    this.#countUnread()
    return !this.blocked
  }

  close(): void {
    this.#closed = true
    this.#text = ''
    this.#rest = []
    this.#sentCallbacks = []
    this.#changeUnread(0)
    this.#releaseBodies()
  }

  queue(rest: Buffer): void {
    if (!this.#closed) this.blocked = !this.#socket.write(rest, this.#written)
  }

  onQueued(): void {
    this.#written()
  }

  #writeText(): void {
    const text = this.#text
    this.#text = ''
    if (this.#closed || text === '') return
    const rest = text.slice(this.direct.write(text))
    if (rest !== '' && !this.#socket.write(rest, 'latin1', this.#written)) this.blocked = true
  }

  /**
   * Queues a piece. Small pieces are coalesced, because a client that reads nothing can cause any number of
   * them.
   */
  #enqueue(piece: Buffer): void {
    const last = this.#rest.at(-1)
    if (this.blocked && last !== undefined && last.length + piece.length <= TEXT_BYTES_MAX)
      this.#rest[this.#rest.length - 1] = Buffer.concat([last, piece])
    else this.#rest.push(piece)
  }

  #writeRest(): void {
    while (this.#rest.length > 0 && !this.blocked) {
      const [next = EMPTY, ...others] = this.#rest
      const piece = next.length <= PIECE_BYTES ? next : next.subarray(0, PIECE_BYTES)
      this.#rest = piece === next ? others : [next.subarray(PIECE_BYTES), ...others]
      if (!this.#socket.write(piece, this.#written)) this.blocked = true
    }
  }

  /** The socket emits no `drain` for small amounts, so each write reports its own completion. */
  readonly #written = (): void => {
    if (!this.#closed) this.#countUnread()
  }

  #countUnread(): void {
    const waitingBytes = this.#socket.writableLength
    // The OS accepted all bytes at once.
    if (waitingBytes === 0 && this.written) this.blocked = false
    this.#changeUnread(this.#rest.reduce((sum, { length }) => sum + length, waitingBytes))
    if (this.unreadBytes > 0) return
    this.#releaseBodies()
    if (this.#sentCallbacks.length > 0 && this.#text === '')
      for (const sent of this.#sentCallbacks.splice(0)) sent()
  }

  #releaseBodies(): void {
    if (this.#releaseCallbacks.length === 0) return
    const lent = this.#releaseCallbacks
    this.#releaseCallbacks = []
    for (const taken of lent) taken()
  }

  #changeUnread(bytes: number): void {
    const change = bytes - this.unreadBytes
    if (change === 0) return
    this.unreadBytes = bytes
    this.#onUnread(change)
  }
}

/** Returns the UTF-8 bytes of a part as a Latin-1 string. ASCII needs no conversion. */
function toLatin1(part: Uint8Array | string): string {
  if (typeof part !== 'string') return bufferOf(part).toString('latin1')
  return Buffer.byteLength(part) === part.length ? part : Buffer.from(part).toString('latin1')
}

export function lengthOf(body: BufferedBody): number {
  if (typeof body === 'string') return Buffer.byteLength(body)
  if (body instanceof Uint8Array) return body.length
  let bytes = 0
  for (const part of body) bytes += typeof part === 'string' ? Buffer.byteLength(part) : part.length
  return bytes
}
