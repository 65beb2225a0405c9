/**
 * Splits a byte stream into length-prefixed messages. The socket reads into one reusable buffer. A message
 * that fits is delivered from that buffer; a longer one gets its own array, which the socket fills directly.
 */
import { MESSAGE_BYTES_MAX } from '#base/io/net/transport.ts'

export const LENGTH_BYTES = 4
/**
 * The size of the read buffer, which holds several pieces of a large response. Pages that are never read into
 * cost no memory.
 */
const READ_BYTES = 256 * 1024
/** With less free space than this, a read is not worthwhile and the buffer is compacted. */
const FREE_BYTES_MIN = 64 * 1024

export class MessageStream {
  #deliver: (message: Uint8Array) => void = () => {}
  /** True if messages are delivered as views of the buffer, and not as copies. */
  #lends = false
  #bytesMax = MESSAGE_BYTES_MAX

  readonly #buffer = new Uint8Array(READ_BYTES)
  /** The range that has been read but not yet delivered. */
  #start = 0
  #end = 0
  /** A message that is longer than the buffer. */
  #long: Uint8Array | undefined
  #longFilled = 0

  /** True while the messages of one read are delivered. `onDelivered` follows. */
  isDelivering = false
  onDelivered = (): void => {}
  receivedBytes = 0

  /**
   * Sets the message handler.
   *
   * @param bytes `borrowed`: each message is overwritten after the handler returns
   * @param bytesMax the size limit of one message
   */
  deliverTo(handler: (message: Uint8Array) => void, bytes: 'borrowed' | undefined, bytesMax: number): void {
    this.#deliver = handler
    this.#lends = bytes === 'borrowed'
    this.#bytesMax = bytesMax
  }

  /** Returns the buffer for the next read. It is never empty. */
  freeSpace(): Uint8Array {
    if (this.#long !== undefined) return this.#long.subarray(this.#longFilled)
    return this.#end === 0 ? this.#buffer : this.#buffer.subarray(this.#end)
  }

  /**
   * Processes `count` bytes that were read into `freeSpace()`. Returns the length of an oversized message, if
   * one is announced.
   */
  commit(count: number): number | undefined {
    this.receivedBytes += count
    this.isDelivering = true
    const tooLong = this.#deliverComplete(count)
    this.isDelivering = false
    this.onDelivered()
    return tooLong
  }

  /** Delivers the messages that `count` new bytes complete. Returns the length of an oversized message, if any. */
  #deliverComplete(count: number): number | undefined {
    if (this.#long !== undefined) return this.#commitLong(this.#long, count)

    this.#end += count
    while (this.#end - this.#start >= LENGTH_BYTES) {
      const length = lengthAt(this.#buffer, this.#start)
      if (length > this.#bytesMax) return length

      const from = this.#start + LENGTH_BYTES
      const to = from + length
      if (to > this.#end) {
        if (LENGTH_BYTES + length > READ_BYTES) this.#beginLong(length, from)
        break
      }

      this.#start = to
      this.#deliver(this.#lends ? this.#buffer.subarray(from, to) : this.#buffer.slice(from, to))
    }

    this.#compact()
    return undefined
  }

  /** Like `commit`, for bytes that the socket has read into its own buffer. */
  push(bytes: Uint8Array): number | undefined {
    for (let at = 0; at < bytes.length;) {
      const space = this.freeSpace()
      const count = Math.min(space.length, bytes.length - at)
      space.set(count === bytes.length ? bytes : bytes.subarray(at, at + count))
      const tooLong = this.commit(count)
      if (tooLong !== undefined) return tooLong
      at += count
    }
    return undefined
  }

  /** Moves the start of a message that is longer than the buffer to an array of its own. */
  #beginLong(length: number, from: number): void {
    this.#long = new Uint8Array(length)
    this.#long.set(this.#buffer.subarray(from, this.#end))
    this.#longFilled = this.#end - from
    this.#start = this.#end
  }

  #commitLong(message: Uint8Array, count: number): undefined {
    this.#longFilled += count
    if (this.#longFilled < message.length) return
    this.#long = undefined
    this.#deliver(message)
  }

  get bytesMax(): number {
    return this.#bytesMax
  }

  /** Moves the undelivered bytes to the start of the buffer if little free space follows them. */
  #compact(): void {
    if (this.#start === this.#end) {
      this.#start = 0
      this.#end = 0
    } else if (READ_BYTES - this.#end < FREE_BYTES_MIN) {
      this.#buffer.copyWithin(0, this.#start, this.#end)
      this.#end -= this.#start
      this.#start = 0
    }
  }
}

/** Reads a length prefix, which is an unsigned 32-bit little-endian number. */
function lengthAt(bytes: Uint8Array, at: number): number {
  const low = (bytes[at] as number) | ((bytes[at + 1] as number) << 8) | ((bytes[at + 2] as number) << 16)
  return (low | ((bytes[at + 3] as number) << 24)) >>> 0
}
