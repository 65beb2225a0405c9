/**
 * The write buffer of one connection. It counts the bytes that the OS has not accepted, and writes them in
 * pieces, so that the progress of a slow caller is visible.
 *
 * While nothing is queued, a short message goes through `writeShort`. That function writes directly to the
 * socket's file descriptor, or collects the write into a batch with those of other sockets.
 */
import type { Socket } from 'node:net'
import type { ByteParts } from '#base/lib/bytes.ts'
import { DirectWriter } from '#base/io/node/net/direct/direct-write.ts'
import { coalesceParts } from '#base/io/node/net/direct/pieces.ts'
import { flushShortWrites, type ShortWriter, writeShort } from '#base/io/node/net/direct/short-writes.ts'

/** Under backpressure, small pieces are concatenated up to this size. */
const JOINED_BYTES_MAX = 16_384
/** The most bytes in one write to the socket. */
const PIECE_BYTES = 256 * 1024

export class SocketWriter implements ShortWriter {
  readonly #socket: Socket
  /**
   * Writes to the socket's file descriptor. Like `isWaiting`, `queue` and `onQueued`, it is public only for
   * `writeShort`.
   */
  readonly direct: DirectWriter
  /** Called with each change of `unreadBytes`. */
  readonly #onUnread: (changeBytes: number) => void

  /** The bytes that have not been handed to the socket yet. */
  #rest: Buffer[] = []
  /** True while a write of this socket waits in a batch, which must be flushed before the next write. */
  isWaiting = false
  #closed = false
  /** True under backpressure, until `drained` is called. */
  blocked = false
  /** Bytes written but not yet accepted by the OS. */
  unreadBytes = 0

  constructor(socket: Socket, onUnread: (changeBytes: number) => void) {
    this.#socket = socket
    this.direct = new DirectWriter(socket)
    this.#onUnread = onUnread
  }

  /** Sends parts, which must not be modified while `unreadBytes` is above zero. */
  send(parts: ByteParts): void {
    if (this.isWaiting) flushShortWrites()

    // If nothing is queued, bypass the stream and write to the file descriptor.
    const isClear = this.unreadBytes === 0 && !this.blocked && this.#socket.writableLength === 0
    if (isClear && writeShort(parts, this)) return

    const pieces = coalesceParts(parts)
    const unwritten = isClear ? this.direct.writeAll(pieces) : pieces
    for (const piece of unwritten) this.#enqueue(piece)
    this.#writeRest()
  }

  /** Handles the socket's `drain` event. Returns true if more can be written. */
  drained(): boolean {
    this.blocked = false
    this.#writeRest()
    return !this.blocked
  }

  close(): void {
    this.#closed = true
    this.#rest = []
    this.#changeUnread(0)
  }

  /** Passes bytes to the socket's stream, which buffers those that the OS does not accept at once. */
  queue(rest: Buffer): void {
    if (!this.#closed) this.blocked = !this.#socket.write(rest, this.#countUnread)
  }

  onQueued(): void {
    this.#countUnread()
  }

  /**
   * Queues a piece. Small pieces are coalesced, because a caller that reads nothing can cause any number of
   * them.
   */
  #enqueue(piece: Buffer): void {
    const last = this.#rest.at(-1)
    if (this.blocked && last !== undefined && last.length + piece.length <= JOINED_BYTES_MAX)
      this.#rest[this.#rest.length - 1] = Buffer.concat([last, piece])
    else this.#rest.push(piece)
  }

  /** Passes queued bytes to the socket, in pieces, until it signals backpressure. */
  #writeRest(): void {
    this.#socket.cork()
    for (let next = this.#rest[0]; next !== undefined && !this.blocked; next = this.#rest[0]) {
      if (next.length > PIECE_BYTES) this.#rest[0] = next.subarray(PIECE_BYTES)
      else this.#rest.shift()
      this.queue(next.subarray(0, PIECE_BYTES))
    }
    this.#socket.uncork()
    this.#countUnread()
  }

  /**
   * Updates `unreadBytes`. This is also the callback of each write, because the socket emits no `drain` for
   * small amounts.
   */
  readonly #countUnread = (error?: Error | null): void => {
    if (this.#closed || error) return

    const waitingBytes = this.#socket.writableLength
    // Lift the backpressure if the OS has accepted all bytes.
    if (waitingBytes === 0 && this.#rest.length === 0) this.blocked = false
    this.#changeUnread(this.#rest.reduce((sum, { length }) => sum + length, waitingBytes))
  }

  #changeUnread(bytes: number): void {
    const change = bytes - this.unreadBytes
    if (change === 0) return
    this.unreadBytes = bytes
    this.#onUnread(change)
  }
}
