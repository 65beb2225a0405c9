/** Creates the segment files of the embedded log, and reopens them with crash recovery. */
import { Fault } from '#lib/fault.ts'
import type { Disk, DiskFile } from '#io/storage/disk.ts'
import type { Logger } from '#io/logger.ts'
import { damaged, scanSegment } from './recover.ts'
import {
  type Checksum,
  decodeSegmentHead,
  encodeSegmentHead,
  SEGMENT_HEAD_BYTES,
  type SegmentHead,
  segmentName,
} from './segment.ts'

export interface Segment {
  readonly file: DiskFile
  readonly name: string
  readonly first: number
  /** The creation time in Unix milliseconds, or 0 if unknown. */
  readonly startedMs: number
  /** One past its last position. */
  next: number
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

interface OpenedSegment {
  readonly file: DiskFile
  readonly name: string
  readonly head: SegmentHead
}

/**
 * Opens all segments of a log, oldest first. Only the last one is read in full, because each header records
 * the end of the previous segment.
 *
 * @throws Fault feed/damaged, feed/version, disk/*
 */
export async function openSegments(
  names: readonly string[],
  deps: SegmentDeps,
): Promise<{ segments: Segment[]; identity: Uint8Array | undefined }> {
  const opened: OpenedSegment[] = []
  try {
    for (const name of names) {
      const one = await openHead(name, name === names.at(-1), deps)
      if (one !== undefined) opened.push(one)
    }
    return { segments: await loadSegments(opened, names.at(-1), deps), identity: opened[0]?.head.identity }
  } catch (error) {
    for (const { file } of opened) await file.close()
    throw error
  }
}

async function loadSegments(
  opened: readonly OpenedSegment[],
  lastName: string | undefined,
  deps: SegmentDeps,
): Promise<Segment[]> {
  const segments: Segment[] = []
  for (const [i, one] of opened.entries()) {
    const after = opened[i + 1]
    const segment =
      after === undefined
        ? await openByScan(one, one.name === lastName, deps)
        : await openFinished(one, after.head)
    segments.push(segment)
  }
  return segments
}

/**
 * Opens a segment and reads its header. If a crash left the last segment without one, removes it and returns
 * undefined.
 */
async function openHead(
  name: string,
  isLast: boolean,
  { disk, checksum }: SegmentDeps,
): Promise<OpenedSegment | undefined> {
  const file = await disk.open(name)
  const head = decodeSegmentHead(await file.read(0, SEGMENT_HEAD_BYTES), checksum)
  if (head !== undefined) return { file, name, head }
  const size = await file.size()
  await file.close()
  if (!isLast || size > SEGMENT_HEAD_BYTES)
    throw new Fault('feed/damaged', `${name} has no valid segment header`, { name })
  await disk.remove(name)
  return undefined
}

/**
 * Opens a segment that was fully synced before its successor was created, and checks it against the
 * successor's header.
 */
async function openFinished(
  { file, name, head }: OpenedSegment,
  { first, previous }: SegmentHead,
): Promise<Segment> {
  const end = await file.size()
  if (previous?.first !== head.first)
    throw new Fault(
      'feed/damaged',
      `the segment that begins at ${first} follows one that begins at ${previous?.first}, not ${name}: a segment is missing`,
      { name },
    )
  if (previous.end !== end) throw damaged(name, Math.min(end, previous.end))
  return { file, name, first: head.first, startedMs: head.startedMs, next: first, end, offsets: undefined }
}

/** Reads all of the newest segment that has a header. Its end may be torn. */
async function openByScan(
  { file, name, head }: OpenedSegment,
  isLast: boolean,
  deps: SegmentDeps,
): Promise<Segment> {
  const { first, startedMs } = head
  const scan = scanSegment(await file.read(0, await file.size()), first, deps.checksum)
  if (scan.damagedAt !== undefined || (!isLast && scan.torn > 0))
    throw damaged(name, scan.damagedAt ?? scan.end)
  if (scan.torn > 0) {
    deps.log.warn('truncated incomplete write at the end of the log', {
      name,
      bytes: scan.torn,
      records: scan.offsets.length,
    })
    await file.truncate(scan.end)
  }
  // A killed host may have left whole records that are not on the disk yet. They are synced before any reader gets them.
  if (isLast) await file.sync()
  const { offsets, end } = scan
  return { file, name, first, startedMs, next: first + offsets.length, end, offsets }
}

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
