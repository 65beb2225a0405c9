/**
 * Compresses a buffered body into one gzip member (RFC 1952), so that each cached array in it is compressed only once.
 *
 * As in pigz, the body is split into segments, and each is deflated by itself up to a sync flush. Such blocks can be
 * joined in any order. A cached array (`cached-bytes.ts`) is a segment that keeps its blocks. A short segment, such as the
 * start of a JSON-RPC response with its id, is stored uncompressed.
 */
import { promisify } from 'node:util'
import { constants, crc32, deflateRaw } from 'node:zlib'
import { type ByteParts, sizeOf } from '#base/lib/bytes.ts'
import { type CacheMark, cacheMarkOf, type Deflated } from '#base/lib/cached-bytes.ts'
import { concatParts } from '#base/io/node/net/pieces.ts'

/** A header without a name or a time, from an unknown operating system. */
const HEADER = Uint8Array.of(0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255)
/** An empty block with the flag that ends the deflate stream. */
const FINAL_BLOCK = 0x0003
/** A shorter segment is stored, because a call of zlib would cost much and save little. */
const DEFLATED_BYTES_MIN = 1_024
/** An uncached part of this size is a segment by itself, so that it is not copied. */
const UNCOPIED_BYTES_MIN = 64 * 1024
/** The most output of zlib for each iteration of the event loop. */
const CHUNK_BYTES_MAX = 256 * 1024
/** The memory of a cached array's blocks beyond their bytes. */
const DEFLATED_OVERHEAD_BYTES = 300

/** The generator of CRC-32, and the polynomials 1 and x^8, all with their lowest power in the highest bit. */
const POLYNOMIAL = { generator: 0xedb88320, one: 0x80000000, ofByte: 0x00800000 }

const deflateInPool = promisify(deflateRaw)

interface Segment {
  readonly parts: ByteParts
  /** Set if the segment is one cached array. */
  readonly mark?: CacheMark
}

/** Returns the gzip form of a body if that needs no compression, because all its long segments have their blocks. */
export function gzipFromCache(body: ByteParts): ByteParts | undefined {
  const member = new Member()
  for (const { parts, mark } of segmentsOf(body)) {
    const deflated = mark?.deflated
    if (isShort(parts)) member.store(parts)
    else if (deflated === undefined || deflated instanceof Promise) return undefined
    else member.add(deflated, sizeOf(parts))
  }
  return member.end()
}

/** Compresses a body in Node's thread pool, one segment at a time. The result shares only the blocks of cached arrays. */
export async function gzip(body: ByteParts): Promise<ByteParts> {
  const member = new Member()
  for (const { parts, mark } of segmentsOf(body)) {
    if (isShort(parts)) {
      member.store(parts)
      continue
    }

    const [first] = parts
    const bytes = parts.length === 1 && first instanceof Uint8Array ? first : concatParts(parts)
    member.add(await (mark === undefined ? deflate(bytes) : deflateOnce(bytes, mark)), bytes.length)
  }
  return member.end()
}

function segmentsOf(body: ByteParts): Segment[] {
  const segments: Segment[] = []
  let from = 0
  for (const [at, part] of body.entries()) {
    const mark = typeof part === 'string' || part.length < DEFLATED_BYTES_MIN ? undefined : cacheMarkOf(part)
    if (mark === undefined && part.length < UNCOPIED_BYTES_MIN) continue

    if (at > from) segments.push({ parts: body.slice(from, at) })
    segments.push(mark === undefined ? { parts: [part] } : { parts: [part], mark })
    from = at + 1
  }

  if (from < body.length) segments.push({ parts: body.slice(from) })
  return segments
}

function isShort(parts: ByteParts): boolean {
  return sizeOf(parts) < DEFLATED_BYTES_MIN
}

/** Returns the blocks of a cached array, which the first caller compresses for all. */
function deflateOnce(bytes: Uint8Array, mark: CacheMark): Deflated | Promise<Deflated> {
  mark.deflated ??= deflate(bytes).then(
    ({ blocks, crc, crcShift }) => {
      // Copy the blocks, because they may be a small part of zlib's buffer.
      const kept = { blocks: new Uint8Array(blocks), crc, crcShift }
      mark.deflated = kept
      mark.onGrowth(DEFLATED_OVERHEAD_BYTES + blocks.length)
      return kept
    },
    (error: unknown) => {
      mark.deflated = undefined
      throw error
    },
  )
  return mark.deflated
}

async function deflate(bytes: Uint8Array): Promise<Deflated> {
  const chunkSize = Math.min(bytes.length >>> 1, CHUNK_BYTES_MAX)
  const blocks = await deflateInPool(bytes, { level: 1, finishFlush: constants.Z_SYNC_FLUSH, chunkSize })
  return { blocks, crc: crc32(bytes), crcShift: crcShiftOf(bytes.length) }
}

/** Collects the blocks of a gzip member, and the checksum and length of their data. */
class Member {
  readonly #parts: Uint8Array[] = [HEADER]
  #crc = 0
  #length = 0

  /** Adds short parts as a stored block (RFC 1951 §3.2.4). */
  store(parts: ByteParts): void {
    const bytes = concatParts(parts)
    const head = Buffer.allocUnsafe(5)
    head[0] = 0
    head.writeUInt16LE(bytes.length, 1)
    head.writeUInt16LE(bytes.length ^ 0xffff, 3)

    this.#parts.push(head, bytes)
    this.#crc = crc32(bytes, this.#crc)
    this.#length += bytes.length
  }

  /** Adds the blocks of `length` bytes. */
  add({ blocks, crc, crcShift }: Deflated, length: number): void {
    this.#parts.push(blocks)
    this.#crc = (multiply(crcShift, this.#crc) ^ crc) >>> 0
    this.#length += length
  }

  end(): ByteParts {
    const trailer = Buffer.allocUnsafe(10)
    trailer.writeUInt16LE(FINAL_BLOCK, 0)
    trailer.writeUInt32LE(this.#crc, 2)
    trailer.writeUInt32LE(this.#length % 2 ** 32, 6)
    this.#parts.push(trailer)
    return this.#parts
  }
}

/** Returns x^(8 × length), by which appending `length` bytes multiplies a CRC. Node does not bind zlib's function for this. */
function crcShiftOf(length: number): number {
  let shift = POLYNOMIAL.one
  let square = POLYNOMIAL.ofByte
  for (let left = length; left > 0; left >>>= 1) {
    if (left & 1) shift = multiply(shift, square)
    square = multiply(square, square)
  }
  return shift
}

/** Multiplies two polynomials modulo the generator. */
function multiply(a: number, b: number): number {
  let product = 0
  let term = b | 0
  for (let bits = a | 0; bits !== 0; bits <<= 1) {
    if (bits < 0) product ^= term
    term = (term >>> 1) ^ (-(term & 1) & POLYNOMIAL.generator)
  }
  return product >>> 0
}
