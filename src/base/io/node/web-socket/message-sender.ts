/**
 * Frames the outgoing messages of one WebSocket (RFC 6455 §5.2), and writes them at the caller's pace.
 *
 * The socket gets a small piece at a time. The rest waits here without being copied, so that callers who get
 * the same large notification share its bytes. A message of known length is one frame, as in geth, and a
 * stream is sent in fragments.
 * Control frames overtake waiting messages, but never split a frame.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'
import { coalesceParts, concatParts, lengthOf } from '#base/io/node/net/pieces.ts'
import type { UpgradedSocket } from '#base/io/net/upgraded-socket.ts'

const PIECE_BYTES = 32 * 1024
const CONTINUATION = 0x00
const TEXT = 0x01
const FINAL = 0x80
/** The values of a header's length field which mean that the real length follows in two or eight bytes. */
const LENGTH_16 = 126
const LENGTH_64 = 127

/** An entry in the queue of a MessageSender. */
type Item =
  /** Whole frames. `left` holds their unsent pieces, and `sentBytes` of the first piece have been sent. */
  | { readonly kind: 'frames'; readonly parts: ByteParts; readonly left: Buffer[]; sentBytes: number }
  /** A streamed message, with the opcode of its next fragment. */
  | { readonly kind: 'stream'; readonly stream: ByteStream; opcode: number }
  /** A promise of `flushed`, which resolves when it reaches the front of the queue. */
  | ({ readonly kind: 'marker' } & PromiseWithResolvers<void>)

export interface SenderEvents {
  /** Called when parts start (1) or stop (-1) waiting in memory. */
  readonly onHeld: (parts: ByteParts, change: 1 | -1) => void
  /** Called when the socket takes no more until the caller reads. */
  readonly onBlocked: () => void
  /** Called if a stream fails. Its message cannot be completed, and the sender has stopped. */
  readonly onBroken: () => void
}

export class MessageSender {
  /** The bytes of messages that were handed to the socket. */
  writtenBytes = 0
  /**
   * The bytes of messages that wait here. A stream counts as one byte, so that this is not zero while a
   * stream waits.
   */
  queuedBytes = 0

  readonly #write: UpgradedSocket['write']
  readonly #events: SenderEvents
  readonly #queue: Item[] = []

  /** Actions that must wait for the end of the frame that is partly written. Undefined between frames. */
  #deferred: (() => void)[] | undefined
  #isBlocked = false
  #isPulling = false
  #isStopped = false

  constructor(write: UpgradedSocket['write'], events: SenderEvents) {
    this.#write = write
    this.#events = events
  }

  /** True while the socket takes no more until the caller reads. */
  get isBlocked(): boolean {
    return this.#isBlocked
  }

  send(messages: readonly ByteParts[]): void {
    if (this.#isStopped) return

    const parts: ByteParts[number][] = []
    let bytes = 0
    for (const message of messages) {
      const length = lengthOf(message)
      const head = frameHead(FINAL | TEXT, length)
      parts.push(head)
      for (const part of message) parts.push(part)
      bytes += head.length + length
    }

    // Bypass the queue if the messages are small and nothing is waiting.
    if (bytes <= 2 * PIECE_BYTES && !this.#isBlocked && this.#queue.length === 0)
      return this.#put(parts, bytes)

    this.#queue.push(this.#framesOf(parts))
    this.#pump()
  }

  sendStream(stream: ByteStream): void {
    if (this.#isStopped) return stream.cancel()
    this.queuedBytes++
    this.#queue.push({ kind: 'stream', stream, opcode: TEXT })
    this.#pump()
  }

  /**
   * Returns a promise that resolves once all queued messages have been written, or undefined if there is
   * nothing to wait for.
   */
  flushed(): Promise<void> | undefined {
    const last = this.#queue.at(-1)
    if (this.#isStopped || (last === undefined && !this.#isBlocked)) return undefined
    if (last?.kind === 'marker') return last.promise

    const marker = { kind: 'marker', ...Promise.withResolvers<void>() } as const
    this.#queue.push(marker)
    return marker.promise
  }

  /** Runs `action`, which may write a control frame, as soon as no frame is partly written. */
  betweenFrames(action: () => void): void {
    if (this.#deferred === undefined) action()
    else this.#deferred.push(action)
  }

  /**
   * Returns the bytes that must be written before another frame can be. Returns undefined if they exceed `bytesMax`, or
   * if the sender has stopped.
   */
  restOfFrames(bytesMax: number): ByteParts | undefined {
    const item = this.#queue[0]
    if (this.#isStopped) return undefined
    if (this.#deferred === undefined || item?.kind !== 'frames') return []

    // Copy them, because they may be the end of a large buffer.
    const rest = item.left.map((part, i) => (i === 0 ? part.subarray(item.sentBytes) : part))
    return lengthOf(rest) > bytesMax ? undefined : [Buffer.concat(rest)]
  }

  onWritable(): void {
    this.#isBlocked = false
    this.#pump()
  }

  /** Discards everything that waits. */
  stop(): void {
    this.#isStopped = true
    this.queuedBytes = 0
    for (const item of this.#queue.splice(0)) {
      if (item.kind === 'frames') this.#events.onHeld(item.parts, -1)
      else if (item.kind === 'stream') item.stream.cancel()
      else item.resolve()
    }
  }

  /** Creates the queue entry for whole frames, and counts their bytes as waiting. */
  #framesOf(parts: ByteParts): Item {
    this.queuedBytes += lengthOf(parts)
    this.#events.onHeld(parts, 1)
    return { kind: 'frames', parts, left: coalesceParts(parts), sentBytes: 0 }
  }

  #put(parts: ByteParts, bytes: number): void {
    this.writtenBytes += bytes
    this.#isBlocked = !this.#write(parts)
    if (this.#isBlocked) this.#events.onBlocked()
  }

  /** Writes queued items until the queue is empty, the socket is blocked, or a stream has to be read. */
  #pump(): void {
    for (let item = this.#queue[0]; item && !this.#isBlocked && !this.#isPulling; item = this.#queue[0]) {
      if (item.kind === 'stream') {
        void this.#pull(item)
        return
      }

      if (item.kind === 'frames') {
        this.#writePiece(item)
      } else {
        this.#queue.shift()
        item.resolve()
      }
    }
  }

  /** Writes the next piece of an item. After its last piece, it runs the actions that waited for the end of the frames. */
  #writePiece(item: Item & { readonly kind: 'frames' }): void {
    const pieces: Buffer[] = []
    let bytes = 0
    for (let part = item.left[0]; part !== undefined && bytes < PIECE_BYTES; part = item.left[0]) {
      const piece = part.subarray(item.sentBytes, item.sentBytes + PIECE_BYTES)
      pieces.push(piece)
      bytes += piece.length
      item.sentBytes += piece.length
      if (item.sentBytes < part.length) break
      item.left.shift()
      item.sentBytes = 0
    }

    this.queuedBytes -= bytes
    this.#deferred ??= []
    const deferred = this.#deferred
    this.#put(pieces, bytes)
    if (item.left.length > 0 || this.#isStopped) return

    this.#queue.shift()
    this.#events.onHeld(item.parts, -1)
    this.#deferred = undefined
    for (const action of deferred) action()
  }

  /** Reads the next parts of a stream, and queues them as a fragment in front of it. */
  async #pull(item: Item & { readonly kind: 'stream' }): Promise<void> {
    this.#isPulling = true

    let parts: ByteParts | undefined
    try {
      // Yield to the event loop, so that a stream that is always ready cannot starve other connections.
      await new Promise(setImmediate)
      if (!this.#isStopped) parts = await item.stream.next()
    } catch {
      if (this.#isStopped) return
      this.#queue.shift()
      this.stop()
      return this.#events.onBroken()
    }
    if (this.#isStopped) return

    if (parts === undefined) {
      this.#queue.shift()
      this.queuedBytes--
    }

    // Copy the parts, because they are valid only until the next read. At the stream's end, send an empty
    // final fragment.
    const payload = concatParts(parts ?? [])
    const head = frameHead(item.opcode | (parts === undefined ? FINAL : 0), payload.length)
    item.opcode = CONTINUATION
    this.#queue.unshift(this.#framesOf([head, payload]))

    this.#isPulling = false
    this.#pump()
  }
}

/** Encodes the header of an unmasked frame. @param first the header's first byte: the FIN bit and the opcode */
function frameHead(first: number, length: number): Uint8Array {
  let head: Uint8Array
  if (length < LENGTH_16) {
    head = new Uint8Array(2)
    head[1] = length
  } else if (length < 2 ** 16) {
    head = new Uint8Array(4)
    head[1] = LENGTH_16
  } else {
    head = new Uint8Array(10)
    head[1] = LENGTH_64
  }
  head[0] = first

  // Write the extended length, if any, in big-endian order.
  for (let at = head.length - 1, left = length; at > 1; at--, left >>>= 8) head[at] = left
  return head
}
