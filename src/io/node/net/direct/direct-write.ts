/**
 * Writes to a socket's file descriptor, past Node's stream. That spares a request object and a tick for each write: 1 to
 * 2 µs of 9. The caller gives the bytes that were not taken to the stream, which waits for room and reports errors.
 */
import { writeSync, writevSync } from 'node:fs'
import type { Socket } from 'node:net'

export class DirectWriter {
  readonly #socket: Socket
  /** -1 with TLS, on Windows, and with a Node that does not tell it. */
  readonly #fd: number

  constructor(socket: Socket) {
    this.#socket = socket
    this.#fd = 'encrypted' in socket ? -1 : ((socket as { _handle?: { fd?: number } })._handle?.fd ?? -1)
  }

  /**
   * Never blocks.
   * @param data a text has one byte a character. `from` and `to` apply to bytes only.
   * @returns the number of bytes that the system took
   */
  write(data: Uint8Array | string, from = 0, to = data.length): number {
    if (!this.#isFree()) return 0
    try {
      return typeof data === 'string'
        ? writeSync(this.#fd, data, null, 'latin1')
        : writeSync(this.#fd, data, from, to - from)
    } catch {
      return 0 // buffer full or reset: the stream will hit the same condition
    }
  }

  /** Writes the pieces in one call of the system. @returns the bytes that it did not take */
  writeAll<Piece extends Uint8Array>(pieces: Piece[]): Piece[] {
    if (!this.#isFree()) return pieces
    let taken: number
    try {
      taken = writevSync(this.#fd, pieces)
    } catch {
      return pieces
    }
    const rest: Piece[] = []
    for (const piece of pieces) {
      if (taken < piece.length) rest.push(piece.subarray(Math.max(0, taken)) as Piece)
      taken -= piece.length
    }
    return rest
  }

  get hasDescriptor(): boolean {
    return this.#fd >= 0
  }

  /** For a write in this turn. -1 if the bytes must go through the stream. */
  freeDescriptor(): number {
    return this.#isFree() ? this.#fd : -1
  }

  /** The descriptor of a destroyed socket may belong to another one already. */
  #isFree(): boolean {
    const socket = this.#socket
    return this.#fd >= 0 && socket.writable && socket.writableLength === 0 && socket.writableCorked === 0
  }
}
