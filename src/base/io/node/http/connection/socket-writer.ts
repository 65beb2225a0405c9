/**
 * The write buffer of one connection. It holds short messages until the end of the turn (`turn.ts`), and writes them
 * together. It counts the bytes that the OS has not accepted, and writes those in pieces, so that the progress of a slow
 * caller is visible.
 */
import type { Writable } from 'node:stream'
import type { ByteParts } from '#base/lib/bytes.ts'
import { coalesceParts } from '#base/io/node/net/pieces.ts'
import type { Turn, TurnWriter } from './turn.ts'

/** The most bytes that are held, and the number of unread bytes from which the writer signals backpressure. */
const BUFFERED_BYTES_MAX = 16_384
/** The most bytes in one write to the socket. */
const PIECE_BYTES = 256 * 1024

export interface WriterEvents {
  /** Called with each change of `unreadBytes`. */
  onUnread(changeBytes: number): void
  /** Called when the OS has accepted all bytes, unless `isFlushed` was true right after their `send`. Never called during `send`. */
  onFlushed(): void
}

export class SocketWriter implements TurnWriter {
  /** Bytes that the OS has been offered, but has not accepted yet, and all that are queued behind them. */
  unreadBytes = 0

  readonly #socket: Writable
  readonly #turn: Pick<Turn, 'flushSoon'>
  readonly #events: WriterEvents

  /** The parts that wait for the end of the turn. There are none while `unreadBytes` is above zero. */
  #held: ByteParts[number][] = []
  /** Their size, with one byte for each character of a string. */
  #heldBytes = 0
  /** The bytes that wait for the socket to complete its write. */
  #rest: Buffer[] = []
  #restBytes = 0
  #isBlocked = false
  #isClosed = false

  constructor(socket: Writable, turn: Pick<Turn, 'flushSoon'>, events: WriterEvents) {
    this.#socket = socket
    this.#turn = turn
    this.#events = events
  }

  /** True if the OS has accepted all bytes. */
  get isFlushed(): boolean {
    return this.unreadBytes === 0 && this.#held.length === 0
  }

  /**
   * Sends parts, which must not be modified until `isFlushed`. Returns false under backpressure, which lasts until
   * `onFlushed`.
   */
  send(parts: ByteParts): boolean {
    const wasFlushed = this.isFlushed
    for (const part of parts) {
      this.#held.push(part)
      this.#heldBytes += part.length
    }

    if (this.unreadBytes === 0 && this.#heldBytes <= BUFFERED_BYTES_MAX) {
      if (wasFlushed) this.#turn.flushSoon(this)
      return !this.#isBlocked
    }

    this.#writeHeld()
    if (!wasFlushed && this.isFlushed) process.nextTick(() => this.#reportIfFlushed())
    this.#isBlocked ||= this.unreadBytes >= BUFFERED_BYTES_MAX
    return !this.#isBlocked
  }

  /** Writes the held parts now. */
  flush(): void {
    if (this.#held.length === 0) return
    this.#writeHeld()
    this.#reportIfFlushed()
  }

  close(): void {
    this.#isClosed = true
    this.#held = []
    this.#rest = []
    this.#setUnread(0)
  }

  #writeHeld(): void {
    const held = this.#held
    this.#held = []
    this.#heldBytes = 0
    if (this.#isClosed) return

    const [first] = held
    if (held.length === 1 && first instanceof Buffer) this.#enqueue(first)
    else for (const piece of coalesceParts(held)) this.#enqueue(piece)
    this.#writeRest()
  }

  /** Queues a piece. Small pieces are joined, because a caller that reads nothing can cause any number of them. */
  #enqueue(piece: Buffer): void {
    const last = this.#rest.at(-1)
    const isJoined = this.unreadBytes > 0 && last && last.length + piece.length <= BUFFERED_BYTES_MAX
    if (isJoined) this.#rest[this.#rest.length - 1] = Buffer.concat([last, piece])
    else this.#rest.push(piece)
    this.#restBytes += piece.length
  }

  /** Writes queued bytes for as long as the OS accepts them at once. */
  #writeRest(): void {
    const socket = this.#socket
    while (this.#rest.length > 0 && socket.writableLength === 0 && socket.writable) this.#writePiece()
    this.#setUnread(this.#restBytes + socket.writableLength)
  }

  /** Writes up to `PIECE_BYTES` in one system call. */
  #writePiece(): void {
    const socket = this.#socket
    const rest = this.#rest
    const isVectored = rest.length > 1
    if (isVectored) socket.cork()

    for (let free = PIECE_BYTES; free > 0 && rest.length > 0;) {
      let piece = rest[0] as Buffer
      if (piece.length > free) {
        rest[0] = piece.subarray(free)
        piece = piece.subarray(0, free)
      } else {
        rest.shift()
      }

      free -= piece.length
      this.#restBytes -= piece.length
      socket.write(piece, this.#onWritten)
    }

    if (isVectored) socket.uncork()
  }

  readonly #onWritten = (error?: Error | null): void => {
    if (error || this.unreadBytes === 0) return
    this.#writeRest()
    this.#reportIfFlushed()
  }

  #reportIfFlushed(): void {
    if (this.#isClosed || !this.isFlushed) return
    this.#isBlocked = false
    this.#events.onFlushed()
  }

  #setUnread(bytes: number): void {
    const change = (this.#isClosed ? 0 : bytes) - this.unreadBytes
    if (change === 0) return
    this.unreadBytes += change
    this.#events.onUnread(change)
  }
}
