/**
 * The write buffer for length-prefixed messages on one socket. Short messages of one event loop turn are
 * copied into one scratch buffer, which is reused once the OS has accepted it. Large parts are written
 * without a copy.
 */
import type { Socket } from 'node:net'
import { Fault } from '#base/lib/fault.ts'
import { MESSAGE_BYTES_MAX } from '#base/io/net/transport.ts'
import { LENGTH_BYTES } from './message-stream.ts'

/**
 * The most bytes that are copied into one buffer, which up to this size is cheaper than a write for each
 * message. The pieces of a large response exceed it, so they are not copied.
 */
const JOINED_BYTES_MAX = 32 * 1024
/** Up to this size a part is copied together with its neighbours. */
const COPIED_BYTES_MAX = 4 * 1024

export class MessageOutbox {
  readonly #socket: Socket
  /** The queued messages. A number is the length prefix of the message whose parts follow. */
  #queued: (Uint8Array | number)[] = []
  readonly #scratch = Buffer.allocUnsafeSlow(JOINED_BYTES_MAX)
  /** The size of the queued messages, including their length prefixes. */
  bytes = 0

  constructor(socket: Socket) {
    this.#socket = socket
  }

  get isEmpty(): boolean {
    return this.#queued.length === 0
  }

  /**
   * Queues one message.
   *
   * @throws Fault net/message-too-large
   */
  put(parts: readonly Uint8Array[]): void {
    let length = 0
    for (const part of parts) length += part.length
    if (length > MESSAGE_BYTES_MAX)
      throw new Fault(
        'net/message-too-large',
        `message of ${length} bytes exceeds the limit of ${MESSAGE_BYTES_MAX}`,
      )

    this.#queued.push(length, ...parts)
    this.bytes += LENGTH_BYTES + length
  }

  /** Passes all queued messages to the socket. */
  flush(): void {
    const queued = this.#queued
    const bytes = this.bytes
    if (queued.length === 0) return

    this.#queued = []
    this.bytes = 0
    if (bytes <= JOINED_BYTES_MAX) this.#writeJoined(queued, bytes)
    else this.#writeEach(queued)
  }

  /** Copies all parts into one buffer, and writes it. */
  #writeJoined(queued: readonly (Uint8Array | number)[], bytes: number): void {
    // Use a new buffer while a write is pending, because that write may still reference the scratch buffer.
    const out = this.#socket.writableLength > 0 ? Buffer.allocUnsafe(bytes) : this.#scratch
    let at = 0
    for (const part of queued) at = copy(part, out, at)

    this.#socket.write(out.subarray(0, bytes))
  }

  /** Writes large parts as they are, and concatenates the small ones between them. */
  #writeEach(queued: readonly (Uint8Array | number)[]): void {
    const socket = this.#socket
    const pieces: Uint8Array[] = []
    let small: (Uint8Array | number)[] = []
    let smallBytes = 0
    const join = (): void => {
      if (smallBytes === 0) return
      const out = Buffer.allocUnsafe(smallBytes)
      let at = 0
      for (const part of small) at = copy(part, out, at)
      pieces.push(out)
      small = []
      smallBytes = 0
    }

    for (const part of queued) {
      if (typeof part === 'number' || part.length <= COPIED_BYTES_MAX) {
        small.push(part)
        smallBytes += typeof part === 'number' ? LENGTH_BYTES : part.length
        continue
      }
      join()
      pieces.push(part)
    }
    join()

    socket.cork()
    for (const piece of pieces) socket.write(piece)
    socket.uncork()
  }
}

/** Copies a part, or encodes a length prefix, and returns the next offset. */
function copy(part: Uint8Array | number, out: Buffer, at: number): number {
  if (typeof part === 'number') return out.writeUInt32LE(part, at)
  out.set(part, at)
  return at + part.length
}
