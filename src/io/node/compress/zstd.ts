/** Node's built-in zstd at level 1: frames shrink 2.9 times, at 150 MB/s. */
import { constants, zstdCompressSync, zstdDecompressSync, type ZstdOptions } from 'node:zlib'
import { Fault } from '#lib/fault.ts'
import type { Compress } from '#io/compress.ts'

const LEVEL_1 = { params: { [constants.ZSTD_c_compressionLevel]: 1 } }

export function createZstd(): Compress {
  return {
    codec: 'zstd',
    compress: (raw) => bytes(zstdCompressSync(raw, LEVEL_1)),
    expand(codec, packed, rawLength) {
      let raw: Uint8Array
      try {
        raw = codec === 'stored' ? packed : bytes(zstdDecompressSync(packed, roomFor(rawLength)))
      } catch (cause) {
        throw new Fault(
          'compress/damaged',
          `compressed bytes do not expand to ${rawLength} bytes`,
          { rawLength },
          { cause },
        )
      }
      if (raw.length !== rawLength) {
        throw new Fault(
          'compress/damaged',
          `compressed bytes expand to ${raw.length} bytes, not ${rawLength}`,
          { rawLength },
        )
      }
      return raw
    },
  }
}

/**
 * The output may have one byte more than expected: that detects too long a result without expanding all of
 * it. One chunk holds everything, so that Node joins no pieces.
 */
function roomFor(rawLength: number): ZstdOptions {
  return { maxOutputLength: rawLength + 1, chunkSize: Math.max(CHUNK_BYTES_MIN, rawLength + 1) }
}
/** Node's minimum for `chunkSize`. */
const CHUNK_BYTES_MIN = 64

/** A plain Uint8Array, because the pure layers do not know Buffer. */
function bytes(buffer: Buffer): Uint8Array {
  return new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.length)
}
