/**
 * Creates the *segments* of an append-only log, which are files of consecutive records, and reopens them with
 * crash recovery. Only the last segment receives appends, and the earlier ones are *finished*. A crash may
 * leave a *torn tail*, an incomplete append at the end of the last segment, which is truncated.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Disk, DiskFile } from '#base/io/storage/disk.ts'
import type { Logger } from '#base/io/logger.ts'
import { DAMAGE_HINT, damaged, scanSegment } from './recover.ts'
import {
  type Checksum,
  decodeSegmentHead,
  encodeSegmentHead,
  SEGMENT_HEAD_BYTES,
  type SegmentHead,
  segmentName,
} from './segment.ts'
import { checkSyncedEnd, decodeSyncedEnd, SYNCED_END_FILE } from './synced-end.ts'
import { readOrDamaged } from '#base/io/storage/unreadable.ts'

/** The in-memory state of one segment file. */
export interface Segment {
  /**
   * The open file of the last segment. Finished segments are closed, so that a long log does not run out of
   * file descriptors.
   */
  file: DiskFile | undefined
  readonly name: string
  /** The position of its first record. Positions number the records of the whole log. */
  readonly first: number
  /** The creation time in Unix milliseconds, or 0 if unknown. */
  readonly startedMs: number
  /** One past its last position. */
  next: number
  /** The byte offset after its last record. */
  end: number
  /**
   * The offset of each record, starting at `first`. Undefined in a finished segment that was not read
   * recently.
   */
  offsets: number[] | undefined
}

/** Returns one past the last position of the log. */
export function next(segments: readonly Segment[]): number {
  return segments.at(-1)?.next ?? 0
}

export interface SegmentDeps {
  readonly disk: Disk
  readonly checksum: Checksum
  readonly log: Logger
}

interface FoundSegment {
  readonly name: string
  readonly head: SegmentHead
  readonly size: number
}

/**
 * Loads all segments of a log, oldest first, and the log's identity from the first one's header. Only the
 * last segment is read in full, because each header records the end of the previous segment.
 *
 * @throws Fault feed/damaged, feed/version, disk/*
 */
export async function openSegments(
  names: readonly string[],
  deps: SegmentDeps,
): Promise<{ segments: Segment[]; identity: Uint8Array | undefined }> {
  // Read the position up to which the log is known to have been synced. No record below it may be missing.
  const syncedEnd = decodeSyncedEnd(await readOrDamaged(deps.disk, SYNCED_END_FILE), deps.checksum)

  const found: FoundSegment[] = []
  for (const name of names) {
    const one = await readHead(name, name === names.at(-1), deps)
    if (one !== undefined) found.push(one)
  }

  // Each segment but the newest is finished, and is checked against the header of its successor.
  const segments = found.slice(1).map((after, i) => checkFinished(found[i] as FoundSegment, after.head))

  const newest = found.at(-1)
  if (newest === undefined) checkSyncedEnd(0, syncedEnd)
  else {
    const file = await deps.disk.open(newest.name)
    try {
      segments.push(await openByScan({ ...newest, file, syncedEnd }, newest.name === names.at(-1), deps))
    } catch (error) {
      await file.close()
      throw error
    }
  }

  return { segments, identity: found[0]?.head.identity }
}

/**
 * Reads a segment's header. If a crash left the last segment without one, removes it and returns undefined.
 */
async function readHead(
  name: string,
  isLast: boolean,
  { disk, checksum }: SegmentDeps,
): Promise<FoundSegment | undefined> {
  const file = await disk.open(name)
  try {
    const head = decodeSegmentHead(await file.read(0, SEGMENT_HEAD_BYTES), checksum)
    const size = await file.size()
    if (head !== undefined) return { name, head, size }
    if (!isLast || size > SEGMENT_HEAD_BYTES) throw damaged(name, 0)
  } finally {
    await file.close()
  }

  await disk.remove(name)
  return undefined
}

/**
 * Checks a finished segment against the header of its successor, which records this segment's first position
 * and size. A mismatch means that a segment is missing, or that this one is damaged.
 */
function checkFinished({ name, head, size: end }: FoundSegment, { first, previous }: SegmentHead): Segment {
  if (previous?.first !== head.first)
    throw new Fault(
      'feed/damaged',
      `the segment that begins at ${first} follows one that begins at ${previous?.first}, not ${name}: a segment is missing. ${DAMAGE_HINT}`,
      { name },
    )

  if (previous.end !== end) throw damaged(name, Math.min(end, previous.end))
  return {
    file: undefined,
    name,
    first: head.first,
    startedMs: head.startedMs,
    next: first,
    end,
    offsets: undefined,
  }
}

/**
 * Loads the newest segment that has a header by verifying all its records, and truncates a torn tail.
 *
 * `syncedEnd` is the position up to which the log is known to have been synced, so the records below it must
 * exist. `isLast` is false if a crash had left a later file without a header. A new file is created only
 * after this segment is fully synced, so a torn tail is then damage.
 */
async function openByScan(
  {
    file,
    name,
    head,
    size,
    syncedEnd,
  }: FoundSegment & { readonly file: DiskFile; readonly syncedEnd: number },
  isLast: boolean,
  deps: SegmentDeps,
): Promise<Segment> {
  const { first, startedMs } = head
  const scan = scanSegment(await file.read(0, size), first, deps.checksum)
  if (scan.damagedAt !== undefined || (!isLast && scan.torn > 0))
    throw damaged(name, scan.damagedAt ?? scan.end)
  checkSyncedEnd(first + scan.offsets.length, syncedEnd, name)

  if (scan.torn > 0) {
    deps.log.warn('truncated incomplete write at the end of the log', {
      name,
      bytes: scan.torn,
      records: scan.offsets.length,
    })
    await file.truncate(scan.end)
  }

  // Sync before any reader gets the records, because a killed process may have left some only in the page
  // cache.
  if (isLast) await file.sync()

  const { offsets, end } = scan
  return { file, name, first, startedMs, next: first + offsets.length, end, offsets }
}

/**
 * Reads `length` bytes at `offset` of a segment.
 *
 * @throws Fault disk/*
 */
export async function readSegment(
  segment: Segment,
  { offset, length }: { readonly offset: number; readonly length: number },
  disk: Disk,
): Promise<Uint8Array> {
  try {
    if (segment.file !== undefined) return await segment.file.read(offset, length)
  } catch (error) {
    // Ignore the error if the segment was finished and closed during the read, and read it by name instead.
    if (segment.file !== undefined) throw error
  }

  return disk.read(segment.name, offset, length)
}

/** Creates a segment file with only a header, makes it durable, and leaves it open for appends. */
export async function makeSegment(
  head: SegmentHead,
  { disk, checksum }: Pick<SegmentDeps, 'disk' | 'checksum'>,
): Promise<Segment> {
  const { first, startedMs } = head
  const name = segmentName(first)
  const file = await disk.open(name)

  try {
    await file.truncate(0)
    await file.write(0, [encodeSegmentHead(head, checksum)])
    await file.sync()
    await disk.syncDirectory()
  } catch (error) {
    await file.close()
    throw error
  }

  return { file, name, first, startedMs, next: first, end: SEGMENT_HEAD_BYTES, offsets: [] }
}
