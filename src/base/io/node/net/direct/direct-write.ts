/**
 * Writes directly to a socket's file descriptor, bypassing Node's stream. That saves a request object and a
 * tick per write: 1 to 2 µs out of 9. The caller passes any unwritten bytes to the stream, which handles
 * backpressure and reports errors.
 */
import { writeSync, writevSync } from 'node:fs'
import type { Socket } from 'node:net'

export class DirectWriter {
  readonly #socket: Socket
  /**
   * The socket's file descriptor. It is -1 with TLS, on Windows, and if Node does not expose the descriptor.
   */
  readonly #fd: number

  constructor(socket: Socket) {
    this.#socket = socket
    const handle = (socket as { _handle?: { fd?: number } })._handle
    this.#fd = 'encrypted' in socket ? -1 : (handle?.fd ?? -1)
  }

  /**
   * Writes as much as possible without blocking.
   *
   * @param data a string is written as Latin-1. `from` and `to` apply to bytes only.
   * @returns the number of bytes written
   */
  write(data: Uint8Array | string, from = 0, to = data.length): number {
    if (!this.#canWrite()) return 0
    try {
      return typeof data === 'string'
        ? writeSync(this.#fd, data, null, 'latin1')
        : writeSync(this.#fd, data, from, to - from)
    } catch {
      return 0 // buffer full or reset: the stream will hit the same condition
    }
  }

  /** Writes the pieces in one system call, and returns the unwritten remainder. */
  writeAll<Piece extends Uint8Array>(pieces: Piece[]): Piece[] {
    if (!this.#canWrite()) return pieces

    let written: number
    try {
      written = writevSync(this.#fd, pieces)
    } catch {
      return pieces
    }

    const rest: Piece[] = []
    for (const piece of pieces) {
      if (written < piece.length) rest.push(piece.subarray(Math.max(0, written)) as Piece)
      written -= piece.length
    }
    return rest
  }

  get hasDescriptor(): boolean {
    return this.#fd >= 0
  }

  /**
   * Returns the descriptor for a write in this event loop turn, or -1 if the bytes must go through the
   * stream.
   */
  writableDescriptor(): number {
    return this.#canWrite() ? this.#fd : -1
  }

  /**
   * Checks that the socket is open and has nothing queued. A destroyed socket's descriptor may already be
   * reused.
   */
  #canWrite(): boolean {
    const socket = this.#socket
    return this.#fd >= 0 && socket.writable && socket.writableLength === 0 && socket.writableCorked === 0
  }
}
