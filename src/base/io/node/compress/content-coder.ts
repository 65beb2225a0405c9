/**
 * Zstd and gzip compression of HTTP responses, both at level 1. JSON-RPC shrinks by a factor of 5
 * to 7, at 100 MB/s (gzip) or 400 MB/s (zstd) per CPU. Compression runs in Node's thread pool, so the event
 * loop only handles the output chunks.
 */
import { promisify } from 'node:util'
import { constants, createGzip, createZstdCompress, zstdCompress } from 'node:zlib'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { type ByteParts, sizeOf } from '#base/lib/bytes.ts'
import { cacheMarkOf } from '#base/lib/cached-bytes.ts'
import { coalesceParts, concatParts } from '#base/io/node/net/pieces.ts'
import type { ContentCoder } from '#base/io/net/content-coding.ts'
import { gzip, gzipFromCache } from './joined-gzip.ts'

/** Output bytes per chunk. Each chunk takes one iteration of the event loop. */
const CHUNK_BYTES = 64 * 1024
const ZSTD = { chunkSize: CHUNK_BYTES, params: { [constants.ZSTD_c_compressionLevel]: 1 } }
const zstdInPool = promisify(zstdCompress)

const CODINGS = {
  zstd: {
    stream: () => createZstdCompress(ZSTD),
    whole: async (body: ByteParts): Promise<ByteParts> => [await zstdInPool(concatParts(body), ZSTD)],
  },
  gzip: { stream: () => createGzip({ chunkSize: CHUNK_BYTES, level: 1 }), whole: gzip },
}
type Coding = keyof typeof CODINGS
type Coder = ReturnType<(typeof CODINGS)[Coding]['stream']>

/** Creates a ContentCoder that offers zstd and gzip. */
export function createContentCoder(): ContentCoder {
  return {
    codings: Object.keys(CODINGS),
    choose(codings, body) {
      if (codings.length === 1) return codings[0] as string

      // Prefer zstd, which is faster, except for results that are requested again: only gzip can reuse their blocks.
      return body !== undefined && noteRepeats(body) > sizeOf(body) / 2 ? 'gzip' : 'zstd'
    },
    cached: (coding, body) => (coding === 'gzip' ? gzipFromCache(body) : undefined),
    compress: (coding, body) => CODINGS[coding as Coding].whole(body),
    encode: (coding, source) => new CodedStream(CODINGS[coding as Coding].stream(), source),
  }
}

/** Records that the cached arrays of a body are being sent, and returns the size of those that have been sent before. */
function noteRepeats(body: ByteParts): number {
  let repeatedBytes = 0
  for (const part of body) {
    const mark = typeof part === 'string' ? undefined : cacheMarkOf(part)
    if (mark === undefined) continue

    if (mark.wasSent || mark.deflated !== undefined) repeatedBytes += part.length
    mark.wasSent = true
  }
  return repeatedBytes
}

/** A stream of the compressed bytes of `source`. */
class CodedStream implements ByteStream {
  readonly #coder: Coder
  readonly #source: ByteStream
  readonly #output: AsyncIterator<Buffer>
  #isSourceDone = false

  constructor(coder: Coder, source: ByteStream) {
    this.#coder = coder
    this.#source = source
    coder.on('error', () => {}) // `next` rejects with the error
    this.#output = coder[Symbol.asyncIterator]()
    void this.#feed()
  }

  async next(): Promise<ByteParts | undefined> {
    const { done, value } = await this.#output.next()
    return done === true ? undefined : [new Uint8Array(value.buffer, value.byteOffset, value.length)]
  }

  cancel(): void {
    if (!this.#isSourceDone) this.#source.cancel()
    this.#isSourceDone = true
    this.#coder.destroy()
  }

  /** Writes the source to the coder, until the source ends, fails or is cancelled. */
  async #feed(): Promise<void> {
    try {
      let needsFlush = false // true once the coder may hold unflushed output
      while (!this.#isSourceDone) {
        // Flush the coder while waiting for the source, so that the caller receives what has been written so far.
        const next = this.#source.next()
        const shouldFlush = next instanceof Promise && needsFlush
        const [parts] = shouldFlush ? await Promise.all([next, this.#flushed()]) : [await next]
        if (parts === undefined) break

        for (const piece of coalesceParts(parts)) await this.#written(piece)
        needsFlush = true
      }

      this.#isSourceDone = true
      this.#coder.end()
    } catch (error) {
      this.#isSourceDone = true
      this.#coder.destroy(error as Error)
    }
  }

  #written(piece: Buffer): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    this.#coder.write(piece, (error) => (error ? reject(error) : resolve()))
    return promise
  }

  #flushed(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#coder.flush(resolve)
    return promise
  }
}
