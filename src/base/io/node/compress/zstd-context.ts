/**
 * Decompresses small zstd frames (the unit of zstd's format, not the feed's frames) with one long-lived
 * context. `zstdDecompressSync` creates a stream and a context of 160 KB for each call, which costs more than
 * decompressing a few stored transactions, and V8 counts those contexts towards its next full collection.
 *
 * Node has no public way to reuse a context synchronously, so this drives a stream's native handle, as
 * `zstdDecompressSync` does. If anything unexpected happens, the caller falls back to `zstdDecompressSync`.
 */
import { constants, createZstdDecompress, type ZstdDecompress } from 'node:zlib'

/** The private fields of a zlib stream that this file uses. */
interface Internals {
  readonly _handle?: {
    writeSync?(
      ...call: [
        flush: number,
        input: Uint8Array,
        inputAt: number,
        inputLength: number,
        output: Uint8Array,
        outputAt: number,
        outputLength: number,
      ]
    ): void
  } | null
  /** The bytes of the output and of the input that the last write left unused. */
  readonly _writeState?: Uint32Array
}

/** The first four bytes of every frame (RFC 8878 §3.1.1). */
const MAGIC = [0x28, 0xb5, 0x2f, 0xfd]
const BLOCK_BYTES_MAX = 128 * 1024
const BLOCK_HEADER_BYTES = 3
/**
 * The length of a frame's header, by its descriptor byte: 4 bytes of magic, the descriptor, and a content
 * size of 1, 2 or 4 bytes. Only frames with a single segment, a content size, and no dictionary or checksum
 * are listed.
 */
const FRAME_HEADER_BYTES: Readonly<Record<number, number>> = { 0x20: 6, 0x60: 7, 0xa0: 9 }

/** A decompression context that is reused from one frame to the next. */
export class ZstdContext {
  #stream: (ZstdDecompress & Internals) | undefined

  /** Decompresses a frame. Returns undefined unless `packed` is a valid frame of one block that yields `rawLength` bytes. */
  tryDecompress(packed: Uint8Array, rawLength: number): Uint8Array | undefined {
    if (rawLength > BLOCK_BYTES_MAX || !isOneWholeBlock(packed)) return undefined

    // Ignore the stream's errors, because the caller's fallback decompresses the frame again and reports them.
    this.#stream ??= createZstdDecompress().on('error', () => {})
    const stream: ZstdDecompress & Internals = this.#stream
    const { _handle: handle, _writeState: unused } = stream
    if (handle?.writeSync === undefined || unused === undefined) return undefined

    // Allocate one spare byte, which detects a result that is longer than expected.
    const out = Buffer.allocUnsafeSlow(rawLength + 1)
    handle.writeSync(constants.ZSTD_e_end, packed, 0, packed.length, out, 0, out.length)
    const hasExpectedLength = unused[0] === 1
    const hasReadAllInput = unused[1] === 0
    if (!stream.destroyed && hasExpectedLength && hasReadAllInput)
      return new Uint8Array(out.buffer, 0, rawLength)

    // Discard the context, because it may have stopped in the middle of the frame.
    stream.destroy()
    this.#stream = undefined
    return undefined
  }
}

/**
 * Returns whether `frame` consists of exactly one complete block. This must be checked first, because the
 * handle does not report where a frame ends, and would treat the next frame as the rest of an unfinished one.
 */
function isOneWholeBlock(frame: Uint8Array): boolean {
  const at = FRAME_HEADER_BYTES[frame[MAGIC.length] as number]
  if (at === undefined || MAGIC.some((byte, i) => frame[i] !== byte)) return false

  // A block header holds a last-block flag (1 bit), the block's type (2 bits) and its size (21 bits).
  const header = (frame[at] ?? 0) | ((frame[at + 1] ?? 0) << 8) | ((frame[at + 2] ?? 0) << 16)
  const isLast = (header & 1) === 1
  // Reject a run-length block, because its header gives the size of its output and not of its input.
  const isRunLength = ((header >> 1) & 3) === 1
  return isLast && !isRunLength && at + BLOCK_HEADER_BYTES + (header >> 3) === frame.length
}
