/**
 * The on-disk format of the append-only log that a feed host keeps. The log is a series of files, called
 * *segments*.
 *
 * A segment starts with a 64-byte header: magic, version, log identity, first position, creation time, and
 * the end of the previous segment. Records follow back to back:
 *
 *   u32 length | u32 CRC-32C of all other fields | u64 position | u64 durable | u32 flags | body
 *
 * `durable` is the position up to which the log had been synced when the record was written. It tells
 * recovery what invalid bytes mean. If a later record shows that they had been synced, they are corruption.
 * Otherwise they are a write that a crash has interrupted, and may be truncated. Flag 1 marks the last record
 * of an append, which is atomic.
 */
import { concatBytes, equalBytes, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

/** Computes a CRC-32C. `seed` is the checksum of the preceding bytes, if there are any. */
export type Checksum = (bytes: Uint8Array, seed?: number) => number

export const SEGMENT_HEAD_BYTES = 64
export const RECORD_HEAD_BYTES = 28
/**
 * The largest record; a larger one is rejected with `feed/record-too-large`. Masters split a frame into
 * records below 1 MB.
 */
export const RECORD_BYTES_MAX = 16 * 1024 * 1024

const MAGIC = utf8('DROVERLG')
const VERSION = 1
const LAST_OF_APPEND = 1

export interface SegmentHead {
  /** 16 bytes. */
  readonly identity: Uint8Array
  readonly first: number
  /** The creation time in Unix milliseconds, by the host's clock. */
  readonly startedMs: number
  /**
   * The previous segment, which was fully synced when this one began. Undefined in the log's first segment.
   */
  readonly previous: { readonly first: number; readonly end: number } | undefined
}

export function encodeSegmentHead(
  { identity, first, startedMs, previous }: SegmentHead,
  checksum: Checksum,
): Uint8Array {
  const head = new Uint8Array(SEGMENT_HEAD_BYTES)
  const view = new DataView(head.buffer)

  head.set(MAGIC, 0)
  view.setUint32(8, VERSION)
  head.set(identity, 12)
  view.setBigUint64(28, BigInt(first))
  view.setBigUint64(36, BigInt(startedMs))
  view.setBigUint64(44, BigInt(previous?.first ?? 0))
  view.setBigUint64(52, BigInt(previous?.end ?? 0))

  view.setUint32(60, checksum(head.subarray(0, 60)))
  return head
}

/**
 * Decodes a segment header. Returns undefined if the bytes are not a valid one.
 *
 * @throws Fault feed/version
 */
export function decodeSegmentHead(bytes: Uint8Array, checksum: Checksum): SegmentHead | undefined {
  if (bytes.length < SEGMENT_HEAD_BYTES || !equalBytes(bytes.subarray(0, 8), MAGIC)) return undefined

  const view = new DataView(bytes.buffer, bytes.byteOffset)
  if (view.getUint32(60) !== checksum(bytes.subarray(0, 60))) return undefined

  const version = view.getUint32(8)
  if (version !== VERSION)
    throw new Fault(
      'feed/version',
      `the log has format version ${version}, but this release reads version ${VERSION}`,
      {
        version,
      },
    )

  const previous = { first: Number(view.getBigUint64(44)), end: Number(view.getBigUint64(52)) }
  return {
    identity: bytes.slice(12, 28),
    first: Number(view.getBigUint64(28)),
    startedMs: Number(view.getBigUint64(36)),
    previous: previous.end === 0 ? undefined : previous,
  }
}

/** Encodes the records of one append as alternating headers and bodies. */
export function encodeAppend(
  records: readonly Uint8Array[],
  first: number,
  durable: number,
  checksum: Checksum,
): Uint8Array[] {
  return records.flatMap((body, i) => {
    const head = new Uint8Array(RECORD_HEAD_BYTES)
    const view = new DataView(head.buffer)

    view.setUint32(0, body.length)
    view.setBigUint64(8, BigInt(first + i))
    view.setBigUint64(16, BigInt(durable))
    view.setUint32(24, i === records.length - 1 ? LAST_OF_APPEND : 0)
    view.setUint32(4, checksumOf(head, body, checksum))
    return [head, body]
  })
}

export interface DecodedRecord {
  readonly position: number
  readonly durable: number
  readonly lastOfAppend: boolean
  readonly body: Uint8Array
  /** The offset after the record. */
  readonly end: number
}

/** Decodes the record at an offset. Returns undefined if it is incomplete or corrupt. */
export function decodeRecordAt(bytes: Uint8Array, at: number, checksum: Checksum): DecodedRecord | undefined {
  if (at + RECORD_HEAD_BYTES > bytes.length) return undefined

  const view = new DataView(bytes.buffer, bytes.byteOffset + at)
  const length = view.getUint32(0)
  const end = at + RECORD_HEAD_BYTES + length
  if (length > RECORD_BYTES_MAX || end > bytes.length) return undefined

  const head = bytes.subarray(at, at + RECORD_HEAD_BYTES)
  const body = bytes.subarray(at + RECORD_HEAD_BYTES, end)
  if (view.getUint32(4) !== checksumOf(head, body, checksum)) return undefined

  return {
    position: Number(view.getBigUint64(8)),
    durable: Number(view.getBigUint64(16)),
    lastOfAppend: (view.getUint32(24) & LAST_OF_APPEND) !== 0,
    body,
    end,
  }
}

/**
 * Returns a record's position and end offset without verifying its checksum, or undefined if the header is
 * incomplete.
 */
export function skipRecordAt(bytes: Uint8Array, at: number): { position: number; end: number } | undefined {
  if (at + RECORD_HEAD_BYTES > bytes.length) return undefined
  const view = new DataView(bytes.buffer, bytes.byteOffset + at)
  return { position: Number(view.getBigUint64(8)), end: at + RECORD_HEAD_BYTES + view.getUint32(0) }
}

/** Reads the two position fields of a presumed record header, without validation. */
export function peekPositions(
  view: DataView,
  at: number,
): { readonly position: number; readonly durable: number } {
  return { position: u64(view, at + 8), durable: u64(view, at + 16) }
}

/**
 * Reads a big-endian u64 as a number. It avoids bigint, which would dominate the time of a byte-by-byte scan.
 */
function u64(view: DataView, at: number): number {
  return view.getUint32(at) * 4_294_967_296 + view.getUint32(at + 4)
}

/** Returns the checksum of a record: its header without the checksum field, followed by its body. */
function checksumOf(head: Uint8Array, body: Uint8Array, checksum: Checksum): number {
  const covered = concatBytes(head.subarray(0, 4), head.subarray(8))
  return checksum(body, checksum(covered))
}

/** Returns the file name of a segment. Names sort in position order. */
export function segmentName(first: number): string {
  return `segment-${String(first).padStart(16, '0')}.log`
}

export function isSegmentName(name: string): boolean {
  return /^segment-\d{16}\.log$/.test(name)
}
