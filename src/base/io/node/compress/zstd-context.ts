/**
 * Decompresses small zstd frames with one long-lived context. `zstdDecompressSync` creates a stream and a
 * context of 160 KB for each call, which costs more than decompressing a group of transactions, and V8 counts
 * those contexts towards its next full collection.
 *
 * Node has no public way to reuse a context synchronously, so this drives a stream's native handle, as
 * `zstdDecompressSync` does. Whatever does not go as expected is left to the public function.
 */
import { constants, createZstdDecompress, type ZstdDecompress } from 'node:zlib'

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

/** RFC 8878 §3.1.1. */
const MAGIC = [0x28, 0xb5, 0x2f, 0xfd]
const BLOCK_BYTES_MAX = 128 * 1024
const BLOCK_HEADER_BYTES = 3
/** By the frame header's descriptor: a single segment with its size, and no dictionary or checksum. */
const FRAME_HEADER_BYTES: Readonly<Record<number, number>> = { 0x20: 6, 0x60: 7, 0xa0: 9 }

export class ZstdContext {
  #stream: (ZstdDecompress & Internals) | undefined

  /** Returns undefined unless `packed` is a valid frame of one block, with exactly `rawLength` bytes. */
  tryDecompress(packed: Uint8Array, rawLength: number): Uint8Array | undefined {
    if (rawLength > BLOCK_BYTES_MAX || !isOneWholeBlock(packed)) return undefined
    // An error destroys the stream. The caller reports it, when it decompresses the frame again.
    const stream: ZstdDecompress & Internals = (this.#stream ??= createZstdDecompress().on('error', () => {}))
    const { _handle: handle, _writeState: unused } = stream
    if (handle?.writeSync === undefined || unused === undefined) return undefined
    // The spare byte reveals a longer result.
    const out = Buffer.allocUnsafeSlow(rawLength + 1)
    handle.writeSync(constants.ZSTD_e_end, packed, 0, packed.length, out, 0, out.length)
    if (!stream.destroyed && unused[0] === 1 && unused[1] === 0)
      return new Uint8Array(out.buffer, 0, rawLength)
    stream.destroy()
    this.#stream = undefined
    return undefined
  }
}

/** The handle does not report where a frame ends, and an unfinished frame would run on into the next one. */
function isOneWholeBlock(frame: Uint8Array): boolean {
  const at = FRAME_HEADER_BYTES[frame[MAGIC.length] as number]
  if (at === undefined || MAGIC.some((byte, i) => frame[i] !== byte)) return false
  const header = (frame[at] ?? 0) | ((frame[at + 1] ?? 0) << 8) | ((frame[at + 2] ?? 0) << 16)
  const isLast = (header & 1) === 1
  // The size of a run-length block is that of its output.
  const isRunLength = ((header >> 1) & 3) === 1
  return isLast && !isRunLength && at + BLOCK_HEADER_BYTES + (header >> 3) === frame.length
}
