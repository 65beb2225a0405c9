/**
 * The append-only log in which a feed host keeps the feed, and the control store its journal. Each record has
 * a checksum, and concurrent appends share one sync (group commit). An append is atomic, and its records are
 * readable only after the sync.
 *
 * The log is a series of files, called *segments*. Appends go to the last, *active* one, and the earlier ones
 * are *finished*. A *trim* deletes the oldest segments.
 *
 * Opening reads the whole active segment. A *torn tail*, the incomplete append that a crash leaves, is
 * truncated and logged. Damage to synced data is an error that reports its location, and nothing is
 * truncated. Of the finished segments only the headers are read; each records the end of the previous
 * segment. Those segments are open only during a read, and damage in them is found by a read or by `verify`.
 */
import { toHex } from '#base/lib/bytes.ts'
import { assert } from '#base/lib/assert.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Disk, DiskFile } from '#base/io/storage/disk.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { LogBounds, LogRecord, LogSegment } from './record-log.ts'
import {
  type Checksum,
  decodeRecordAt,
  decodeSegmentHead,
  SEGMENT_HEAD_BYTES,
  encodeAppend,
  isSegmentName,
  RECORD_BYTES_MAX,
} from './segment.ts'
import { DAMAGE_HINT, damaged, indexSegment } from './recover.ts'
import { makeSegment, next, openSegments, readSegment, type Segment } from './segment-file.ts'
import { SYNCED_END_FILE, writeSyncedEnd } from './synced-end.ts'
import { isUnreadable } from '#base/io/storage/unreadable.ts'

/** The maximum number of finished segments whose record offsets are cached in memory. */
export const INDEXED_SEGMENTS_MAX = 32

export interface SegmentedLogOptions {
  readonly segmentBytesMax: number
  /** If set, segments start at this size and grow with the log, so that a small log can be trimmed too. */
  readonly segmentBytesMin?: number | undefined
}

/**
 * The size limit of the active segment, as a share of all finished ones together. A trim drops whole
 * segments, so this share is also its precision.
 */
const SEGMENT_SHARE = 1 / 8
/** The limit on appends that wait for a sync. Further appends are rejected. */
const PENDING_BYTES_MAX = 256 * 1024 * 1024
/** The size limit of one group commit. */
const GROUP_BYTES_MAX = 16 * 1024 * 1024
/** The size of one read of `verify`. */
const VERIFY_BYTES = 256 * 1024

interface PendingAppend {
  readonly records: readonly Uint8Array[]
  readonly bytes: number
  settle(positions: readonly number[]): void
  fail(error: unknown): void
}

type AppendListener = (bytes: number, records: readonly LogRecord[]) => void

export interface SegmentedLog {
  append(records: readonly Uint8Array[]): Promise<readonly number[]>
  /**
   * Reads consecutive records from position `from`, until they reach `maxBytes` or their segment ends.
   * Returns none if `from` is past the last record.
   *
   * @throws Fault feed/too-old, feed/damaged
   */
  read(from: number, options: { readonly maxBytes: number }): Promise<readonly LogRecord[]>
  /**
   * Reads and checks everything that the log holds now, and awaits `pause` after every 256 KiB or so.
   *
   * @throws Fault feed/damaged, disk/*
   */
  verify(pause: () => Promise<void>): Promise<void>
  /** Returns the damage that any read has found, until its segment is trimmed or passes `verify`. */
  damage(): Fault | undefined
  bounds(): LogBounds
  identity(): string
  /**
   * Subscribes to appends. The listener receives the size of the newly readable records, and the records,
   * which it must copy to keep them. Returns an unsubscribe function.
   */
  onAppend(listener: AppendListener): () => void
  /**
   * Drops whole segments below `position`, oldest first, but never the active one. A crash in between leaves
   * a log that starts earlier.
   *
   * @throws Fault feed/trim, disk/*
   */
  trim(position: number): Promise<LogBounds>
  segments(): readonly LogSegment[]
  /**
   * Returns Unix milliseconds on the clock that timestamps segments. Wall-clock jumps while the log is open
   * do not affect it.
   */
  nowMs(): number
  /**
   * Resolves when the signal is aborted.
   *
   * @throws Fault disk/* as soon as a failed sync has closed the log
   */
  untilBroken(signal: AbortSignal): Promise<void>
  close(): Promise<void>
}

interface LogDeps {
  readonly disk: Disk
  readonly checksum: Checksum
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Opens the log on `deps.disk`, truncating a torn tail, or creates an empty log with a new identity.
 *
 * @throws Fault feed/damaged, feed/version, disk/*
 */
export async function openSegmentedLog(
  options: SegmentedLogOptions,
  deps: LogDeps & { readonly random: Random },
): Promise<SegmentedLog> {
  const names = (await deps.disk.list()).filter(isSegmentName)
  const { segments, identity: found } = await openSegments(names, deps).catch((error: unknown) => {
    if (!isUnreadable(error)) throw error
    throw new Fault('feed/damaged', `${error.message}. ${DAMAGE_HINT}`, { name: `${error.detail['path']}` })
  })

  // Sync the directory, because a crash may have left the last segment's file name not yet durable.
  if (names.length > 0) await deps.disk.syncDirectory()

  const identity = found ?? deps.random.bytes(16)
  if (segments.length === 0) {
    const startedMs = Math.round(deps.clock.wallMs())
    segments.push(await makeSegment({ first: 0, identity, startedMs, previous: undefined }, deps))
  }

  // Record in a separate file how far the log is synced. Without it, the next open could mistake damage to
  // the last append for a torn tail.
  const syncedEnd = await deps.disk.open(SYNCED_END_FILE)
  await writeSyncedEnd(syncedEnd, next(segments), deps.checksum)
  return new Log(options, { ...deps, syncedEnd }, identity, segments)
}

/**
 * Returns the size at which the active segment is finished: an eighth of the total size of the finished ones,
 * but between `segmentBytesMin` and `segmentBytesMax`.
 */
export function segmentBytesAfter(finishedBytes: number, options: SegmentedLogOptions): number {
  const { segmentBytesMax, segmentBytesMin = segmentBytesMax } = options
  return Math.min(Math.max(finishedBytes * SEGMENT_SHARE, segmentBytesMin), segmentBytesMax)
}

type OpenDeps = LogDeps & { readonly syncedEnd: DiskFile }

class Log implements SegmentedLog {
  readonly #options: SegmentedLogOptions
  readonly #deps: OpenDeps
  readonly #identity: Uint8Array
  readonly #segments: Segment[]
  readonly #listeners = new Set<AppendListener>()
  /** Offset between the wall clock and the monotonic clock when the log was opened. */
  readonly #epochMs: number

  #pending: PendingAppend[] = []
  #pendingBytes = 0
  /** The running `#writeAll`, if any. */
  #writing: Promise<void> | undefined
  /** True if a failed write may have left bytes past the end. */
  #dirty = false
  /**
   * The code or message of the last append's failure. A repeated failure is not logged again, because writers retry
   * several times a second, and the log file may be on the same full disk.
   */
  #failure: string | undefined

  #closed = false
  /** Resolves to the error of the failed sync that has closed the log. */
  readonly #broken = Promise.withResolvers<unknown>()

  /** The latest trim, which the next one waits for. It never rejects. */
  #trimming: Promise<unknown> = Promise.resolve()
  /** True if files were removed and the directory has not been synced since. */
  #namesUnsynced = false

  /** The running scans for record offsets. */
  readonly #indexing = new Map<Segment, Promise<number[]>>()
  /** The finished segments whose offsets are cached, in the order in which they were added. */
  readonly #withOffsets = new Set<Segment>()
  readonly #damaged = new WeakMap<Segment, Fault>()

  constructor(options: SegmentedLogOptions, deps: OpenDeps, identity: Uint8Array, segments: Segment[]) {
    this.#options = options
    this.#deps = deps
    this.#identity = identity
    this.#segments = segments
    this.#epochMs = deps.clock.wallMs() - deps.clock.nowMs()
  }

  append(records: readonly Uint8Array[]): Promise<readonly number[]> {
    const { promise, resolve, reject } = Promise.withResolvers<readonly number[]>()
    const bytes = records.reduce((sum, { length }) => sum + length, 0)
    const problem = this.#checkAppend(records, bytes)
    if (problem !== undefined) return Promise.reject(problem)

    this.#pending.push({ records, bytes, settle: resolve, fail: reject })
    this.#pendingBytes += bytes
    this.#writing ??= this.#writeAll()
    return promise
  }

  async read(
    from: number,
    { maxBytes, mode }: { readonly maxBytes: number; readonly mode?: 'uncached' },
  ): Promise<readonly LogRecord[]> {
    const { disk } = this.#deps
    const { first, next: end } = this.bounds()
    if (from < first) throw tooOld(from, first)
    const segment = this.#segments.findLast((each) => each.first <= from)
    if (from >= end || segment === undefined) return []

    const offsets = await this.#offsetsOf(segment, from)
    const begin = offsets[from - segment.first] as number
    const stop = lastWithin(segment, offsets, from, maxBytes)
    const length = stop - begin
    const bytes = await this.#reading(segment, from, () => {
      if (mode) return disk.read(segment.name, begin, length, mode)
      return readSegment(segment, { offset: begin, length }, disk)
    })

    const records: LogRecord[] = []
    for (let at = 0; at < length;) {
      const record = decodeRecordAt(bytes, at, this.#deps.checksum)
      if (record === undefined || record.position !== from + records.length)
        throw this.#noteDamage(segment, damaged(segment.name, begin + at))
      records.push({ position: record.position, bytes: record.body })
      at = record.end
    }
    return records
  }

  async verify(pause: () => Promise<void>): Promise<void> {
    const { disk, checksum } = this.#deps
    for (const segment of this.#segments.slice()) {
      const { name, first, next: end } = segment
      const knownDamage = this.#damaged.get(segment)
      try {
        await this.#reading(segment, first, async () => {
          const head = await disk.read(name, 0, SEGMENT_HEAD_BYTES, 'uncached')
          if (!decodeSegmentHead(head, checksum)) throw damaged(name, 0)
        })

        for (let at = first; at < end;) {
          const records = await this.read(at, { maxBytes: VERIFY_BYTES, mode: 'uncached' })
          at += records.length
          await pause()
        }

        // The segment is intact, so forget earlier damage, unless another read has found some meanwhile.
        if (this.#damaged.get(segment) === knownDamage) this.#damaged.delete(segment)
      } catch (error) {
        // Go on with the next segment if this one was trimmed, or has damage, which the read has recorded.
        if (faultCode(error) !== 'feed/too-old' && faultCode(error) !== 'feed/damaged') throw error
      }
    }

    const damage = this.damage()
    if (damage !== undefined) throw damage
  }

  damage(): Fault | undefined {
    // Report the newest damaged segment, because a trim past it removes the older ones too.
    const segment = this.#segments.findLast((each) => this.#damaged.has(each))
    return segment && this.#damaged.get(segment)
  }

  bounds(): LogBounds {
    return { first: this.#segments[0]?.first ?? 0, next: next(this.#segments) }
  }

  identity(): string {
    return toHex(this.#identity).slice(2)
  }

  onAppend(listener: AppendListener): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  trim(position: number): Promise<LogBounds> {
    const trimmed = this.#trimming.then(() => this.#trim(position))
    this.#trimming = trimmed.catch(() => {}) // the caller of this trim receives the error
    return trimmed
  }

  segments(): readonly LogSegment[] {
    return this.#segments.map(({ first, startedMs, next: after, end }) => ({
      first,
      next: after,
      bytes: end,
      startedMs,
    }))
  }

  nowMs(): number {
    return Math.round(this.#epochMs + this.#deps.clock.nowMs())
  }

  untilBroken(signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal.aborted) resolve()
      signal.addEventListener('abort', () => resolve(), { once: true })
      void this.#broken.promise.then(reject)
    })
  }

  async close(): Promise<void> {
    this.#closed = true
    await Promise.all([this.#writing, this.#trimming])
    await this.#segments.at(-1)?.file?.close()
    await this.#deps.syncedEnd.close()
  }

  /**
   * Removes the segments below `position`. Each removal is synced before the next, so that a power loss
   * cannot leave a gap between segments.
   */
  async #trim(position: number): Promise<LogBounds> {
    if (position > this.bounds().next)
      throw new Fault(
        'feed/trim',
        `position ${position} is not on the feed yet: it ends at ${this.bounds().next}`,
      )

    const { disk } = this.#deps
    for (;;) {
      if (this.#namesUnsynced) await disk.syncDirectory()
      this.#namesUnsynced = false

      const [oldest, second] = this.#segments
      if (this.#closed || oldest === undefined || second === undefined || second.first > position)
        return this.bounds()

      // Remove the file, unless the segment is damaged because its file is already missing.
      if (!this.#damaged.has(oldest) || (await disk.list()).includes(oldest.name))
        await disk.remove(oldest.name)
      this.#segments.shift()
      this.#namesUnsynced = true
    }
  }

  /**
   * Returns the record offsets of a segment, and scans its file if they are not cached. Concurrent readers
   * share one scan.
   */
  async #offsetsOf(segment: Segment, from: number): Promise<readonly number[]> {
    if (segment.offsets !== undefined) return segment.offsets
    let indexing = this.#indexing.get(segment)
    if (indexing === undefined) {
      indexing = indexSegment(segment, this.#deps.disk).finally(() => this.#indexing.delete(segment))
      this.#indexing.set(segment, indexing)
    }

    const offsets = await this.#reading(segment, from, () => indexing)
    segment.offsets = offsets
    this.#keepOffsets(segment)
    return offsets
  }

  /** Adds a segment to those with cached offsets, and evicts the earliest one if there are too many. */
  #keepOffsets(finished: Segment): void {
    const [oldest] = this.#withOffsets.add(finished)
    if (oldest === undefined || this.#withOffsets.size <= INDEXED_SEGMENTS_MAX) return
    this.#withOffsets.delete(oldest)
    oldest.offsets = undefined
  }

  /**
   * Runs a read of a segment at position `from`, and translates its failure: to `feed/too-old` if the segment was
   * trimmed meanwhile, and to `feed/damaged` if its file is missing or unreadable. Damage is also recorded.
   */
  async #reading<T>(segment: Segment, from: number, read: () => Promise<T>): Promise<T> {
    try {
      return await read()
    } catch (error) {
      // Wait for a running trim, because it removes a file before it removes the segment from the list.
      await this.#trimming
      if (!this.#segments.includes(segment)) throw tooOld(from, this.bounds().first)
      if (faultCode(error) === 'feed/damaged') throw this.#noteDamage(segment, error as Fault)

      const { code } = ((error as Error).cause ?? {}) as { readonly code?: string }
      if (code !== 'ENOENT' && code !== 'EIO') throw error
      const { name } = segment
      throw this.#noteDamage(
        segment,
        new Fault('feed/damaged', `${messageOf(error)}. ${DAMAGE_HINT}`, { name }),
      )
    }
  }

  /** Records and returns the damage. It is logged only once for each segment, because readers retry. */
  #noteDamage(segment: Segment, damage: Fault): Fault {
    if (!this.#damaged.has(segment)) this.#deps.log.error('record log is damaged', { name: segment.name })
    this.#damaged.set(segment, damage)
    return damage
  }

  /** Returns the reason to reject an append, or undefined if it can be queued. */
  #checkAppend(records: readonly Uint8Array[], bytes: number): Fault | undefined {
    if (this.#closed) return new Fault('feed/closed', 'the log is closed')

    const long = records.find(({ length }) => length > RECORD_BYTES_MAX)
    if (long !== undefined)
      return new Fault(
        'feed/record-too-large',
        `record of ${long.length} bytes exceeds the limit of ${RECORD_BYTES_MAX}`,
      )

    if (records.length === 0) return new Fault('feed/empty-append', 'cannot append an empty list of records')
    if (this.#pendingBytes + bytes > PENDING_BYTES_MAX)
      return new Fault('feed/overloaded', 'too many bytes are waiting to be written: the disk cannot keep up')
    return undefined
  }

  /** Writes the pending appends, one group at a time, until none is left. A failure rejects only its own group. */
  async #writeAll(): Promise<void> {
    while (this.#pending.length > 0) {
      const group = this.#takeGroup()
      try {
        await this.#writeGroup(group)
        this.#failure = undefined
      } catch (error) {
        this.#dirty = true
        const failure = faultCode(error) ?? messageOf(error)
        if (failure !== this.#failure)
          this.#deps.log.error('cannot append to record log', { error: messageOf(error) })
        this.#failure = failure
        for (const each of group) each.fail(error)
      }
    }

    // Clear `#writing` in the same microtask as the last check of the queue. An append in between would start
    // no writer, and would wait forever.
    this.#writing = undefined
  }

  /**
   * Closes the log after a failed sync. Linux then marks the pages as written, and the next sync succeeds
   * without them (Rebello et al., "Can Applications Recover from fsync Failures?"), so the log must accept no
   * more appends. The unsynced bytes are truncated, because the next process would otherwise find them in the
   * page cache.
   */
  async #break(segment: Segment, cause: unknown): Promise<never> {
    this.#closed = true
    for (const each of this.#pending.splice(0)) each.fail(cause)

    try {
      await segment.file?.truncate(segment.end)
    } finally {
      this.#broken.resolve(cause)
    }
    throw cause
  }

  /** Removes the appends of one group commit from the queue: at least one, and as many as fit its size limit. */
  #takeGroup(): PendingAppend[] {
    const group: PendingAppend[] = []
    let bytes = 0
    while (this.#pending.length > 0) {
      const append = this.#pending[0] as PendingAppend
      if (group.length > 0 && bytes + append.bytes > GROUP_BYTES_MAX) break

      this.#pending.shift()
      bytes += append.bytes
      group.push(append)
    }

    this.#pendingBytes -= bytes
    return group
  }

  /** Writes a group of appends with one sync, and then makes their records readable. */
  async #writeGroup(group: readonly PendingAppend[]): Promise<void> {
    const segment = await this.#activeSegment()
    assert(segment.offsets !== undefined, 'the active segment has its offsets')
    assert(segment.file !== undefined, 'the active segment is open')

    if (this.#dirty) {
      await segment.file.truncate(segment.end)
      this.#dirty = false
    }

    // Encode the appends, and note the offset of each record. `encoded` has two parts per record: its header
    // and its body.
    const durable = next(this.#segments)
    const offsets: number[] = []
    const parts: Uint8Array[] = []
    const positions: number[][] = []
    let at = segment.end
    for (const { records } of group) {
      const first = durable + offsets.length
      const encoded = encodeAppend(records, first, durable, this.#deps.checksum)
      for (let i = 0; i < encoded.length; i += 2) {
        offsets.push(at)
        at += (encoded[i] as Uint8Array).length + (encoded[i + 1] as Uint8Array).length
      }
      parts.push(...encoded)
      positions.push(records.map((_, i) => first + i))
    }

    await segment.file.write(segment.end, parts)
    await segment.file.sync().catch((error: unknown) => this.#break(segment, error))

    // Make the records readable only now, after the sync.
    for (const offset of offsets) segment.offsets.push(offset)
    segment.next += offsets.length
    const bytes = at - segment.end
    segment.end = at

    for (const [i, each] of group.entries()) each.settle(positions[i] as number[])
    const appended = group
      .flatMap(({ records }) => records)
      .map((bytes, i) => ({ position: durable + i, bytes }))
    for (const listener of this.#listeners) listener(bytes, appended)
    await writeSyncedEnd(this.#deps.syncedEnd, segment.next, this.#deps.checksum)
  }

  /** Returns the segment to append to. If the last one is full, finishes it and starts a new one. */
  async #activeSegment(): Promise<Segment> {
    const last = this.#segments.at(-1)
    assert(last !== undefined, 'a log has at least one segment')

    const finishedBytes = this.#segments.reduce((sum, { end }) => sum + end, 0) - last.end
    // Treat a damaged segment as full, because only a finished segment can be trimmed.
    const hasCapacity = last.end < segmentBytesAfter(finishedBytes, this.#options) && !this.#damaged.has(last)
    const isEmpty = last.next === last.first
    if (hasCapacity || isEmpty) return last

    // Remove what a failed write has left, and sync that before the next segment exists. A finished segment that
    // is longer than its successor says would count as damaged when the log is opened.
    if (this.#dirty) {
      await last.file?.truncate(last.end)
      await last.file?.sync().catch((error: unknown) => this.#break(last, error))
    }

    const head = {
      first: next(this.#segments),
      identity: this.#identity,
      startedMs: Math.max(last.startedMs, this.nowMs()),
      previous: { first: last.first, end: last.end },
    }
    const fresh = await makeSegment(head, this.#deps).catch((error: unknown) => {
      // A later append can retry after a full disk. Any other error may be a failed sync, so it closes the log.
      if (faultCode(error) === 'disk/full') return Promise.reject(error)
      return this.#break(last, error)
    })

    this.#segments.push(fresh)
    this.#keepOffsets(last)
    const { file } = last
    last.file = undefined
    await file?.close()
    return fresh
  }
}

/**
 * Returns the end offset of a read from position `from`: the first record boundary at which the read has
 * `maxBytes`, or the end of the segment. At least one record is included.
 */
function lastWithin(segment: Segment, offsets: readonly number[], from: number, maxBytes: number): number {
  const begin = offsets[from - segment.first] as number
  let index = from - segment.first + 1
  while (index < offsets.length && (offsets[index] as number) - begin < maxBytes) index++
  return offsets[index] ?? segment.end
}

function tooOld(from: number, first: number): Fault {
  return new Fault('feed/too-old', `position ${from} is no longer retained: the feed begins at ${first}`, {
    from,
    first,
  })
}
