/**
 * Finds the records in a *segment*, one of the files of an append-only log, and distinguishes a torn tail
 * from corruption. A *torn tail* is the incomplete write that a crash leaves at the end of a file. Only the
 * last segment can have one, so it is read completely. The earlier, *finished* segments were fully synced, so
 * the first read of one scans only its record headers.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import type { Checksum } from './segment.ts'
import {
  peekPositions,
  decodeRecordAt,
  RECORD_HEAD_BYTES,
  SEGMENT_HEAD_BYTES,
  skipRecordAt,
} from './segment.ts'

/**
 * The sizes of a read while indexing a finished segment. The small one suits large records, of which only the
 * header is needed, and the large one suits many small records.
 */
const READ_BYTES_MIN = 4 * 1024
const READ_BYTES_MAX = 64 * 1024

/** The result of `scanSegment`. */
export interface Scan {
  /** Offset of each record, from the segment's first position on. */
  readonly offsets: number[]
  /** The offset after the last complete append. */
  readonly end: number
  /** The number of trailing bytes that do not form a complete append. */
  readonly torn: number
  /** The offset of corrupt bytes that had already been synced. Undefined if there are none. */
  readonly damagedAt: number | undefined
}

/**
 * Verifies all records of a segment and finds the end of its last complete append.
 *
 * @param bytes the whole segment
 * @param first its first position
 */
export function scanSegment(bytes: Uint8Array, first: number, checksum: Checksum): Scan {
  const offsets: number[] = []
  let end = SEGMENT_HEAD_BYTES
  // The number of records that belong to complete appends.
  let completeRecords = 0
  let at = SEGMENT_HEAD_BYTES
  for (;;) {
    const record = decodeRecordAt(bytes, at, checksum)
    if (record === undefined || record.position !== first + offsets.length) break

    offsets.push(at)
    at = record.end
    if (record.lastOfAppend) {
      end = at
      completeRecords = offsets.length
    }
  }

  // Invalid bytes are damage if they had been synced, and otherwise the torn tail of an interrupted write.
  const isDamaged = at < bytes.length && wasSynced(bytes, at, first + completeRecords, checksum)
  offsets.length = completeRecords
  return { offsets, end, torn: bytes.length - end, damagedAt: isDamaged ? at : undefined }
}

/**
 * Returns true if an intact record after the byte offset `from` shows that `position` had been synced. Each
 * record states, in its field `durable`, up to which position the log had been synced when it was written.
 *
 * Such a record may start at any byte. Computing a checksum at each offset would take quadratic time, so only
 * offsets with plausible positions are checked.
 */
function wasSynced(bytes: Uint8Array, from: number, position: number, checksum: Checksum): boolean {
  const positionMax = position + (bytes.length - from) / RECORD_HEAD_BYTES
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)

  for (let at = from + 1; at + RECORD_HEAD_BYTES <= bytes.length; at++) {
    const claimed = peekPositions(view, at)
    const isPlausible =
      claimed.durable > position && claimed.durable <= claimed.position && claimed.position <= positionMax
    if (isPlausible && decodeRecordAt(bytes, at, checksum) !== undefined) return true
  }
  return false
}

/**
 * Returns the record offsets of a finished segment. Checksums are verified later, when the records are read.
 *
 * @throws Fault feed/damaged, disk/*
 */
export async function indexSegment(
  segment: {
    readonly name: string
    readonly first: number
    readonly next: number
    readonly end: number
  },
  disk: Disk,
): Promise<number[]> {
  const { name, first, next, end } = segment
  const offsets: number[] = []
  let readBytes = READ_BYTES_MIN

  for (let at = SEGMENT_HEAD_BYTES; at < end;) {
    const bytes = await disk.read(name, at, Math.min(readBytes, end - at))
    const from = at
    const before = offsets.length

    // Index each record whose header lies within this read.
    for (let head = skipRecordAt(bytes, 0); head !== undefined; head = skipRecordAt(bytes, at - from)) {
      if (head.position !== first + offsets.length || from + head.end > end) throw damaged(name, at)
      offsets.push(at)
      at = from + head.end
      if (at - from >= bytes.length) break
    }

    if (at === from) throw damaged(name, at)

    // Use a large read next if this one held several headers, because the records are small.
    readBytes = offsets.length - before > 1 ? READ_BYTES_MAX : READ_BYTES_MIN
  }

  if (first + offsets.length !== next) throw damaged(name, end)
  return offsets
}

export const DAMAGE_HINT =
  'Restore the file from a backup, trim the feed past it, or start a new generation: see docs/operations/recovery.md#a-damaged-feed'

/** Creates the fault for damage at byte `at` of the segment file `name`. */
export function damaged(name: string, at: number): Fault {
  return new Fault(
    'feed/damaged',
    `${name} is damaged at byte ${at}: the records there are lost. ${DAMAGE_HINT}`,
    { name, at },
  )
}
