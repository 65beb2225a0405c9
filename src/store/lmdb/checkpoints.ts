/**
 * Durable checkpoints of a store whose commits are not synced (decision 93).
 *
 * LMDB never overwrites a page of a commit that a reader holds. A checkpoint is such a commit, synced to
 * disk, together with a copy of its meta page. No matter which later pages reach the disk, restoring that
 * copy yields an intact store.
 *
 * The copy, called the *record*, is kept in an unused sector of the file's first page, since disks write a
 * sector atomically. The sector is zero while the whole file is synced. Otherwise it holds, with sizes in
 * bytes: commit ‖ page cache ID 32 ‖ CRC-32C 4. The ID identifies the kernel's cache of the file. If it
 * differs when the store is opened, as after a reboot, unsynced writes may be lost, and the store rolls back
 * to the checkpoint.
 */
import { hash } from 'node:crypto'
import { closeSync, fdatasync, fdatasyncSync, fstatSync, openSync, writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { describeMount } from '#base/io/node/disk/mount.ts'
import { assert } from '#base/lib/assert.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { COMMIT, damaged, dataFile, META_PAGES, readAt, readLastCommit } from './data-file.ts'
import { storeLimits } from './limits.ts'

/** The offset of the checkpoint's record in the data file. */
export const RECORD_AT = 1_024
const CACHE_ID_BYTES = 32
const RECORD_BYTES = COMMIT.bytes + CACHE_ID_BYTES + 4
/** The checkpoint of a store that starts empty after a power cut. */
export const NO_COMMIT = Buffer.alloc(COMMIT.bytes)
const NO_RECORD = Buffer.alloc(RECORD_BYTES)

/**
 * Returns the commit to roll back to, or undefined if the file has lost no writes. A killed process loses
 * none, because the kernel still holds its pages.
 *
 * @throws Fault store/damaged
 */
export function findCheckpoint(path: string, file: number): Buffer | undefined {
  // Read the record again if it is torn, because the writer may just be replacing it.
  let record = readAt(file, RECORD_AT, RECORD_BYTES)
  if (!isIntact(record)) record = readAt(file, RECORD_AT, RECORD_BYTES)
  if (record.equals(NO_RECORD)) return undefined
  if (!isIntact(record)) throw damaged(path, 'its checkpoint does not match its checksum')

  const isSamePageCache = record.subarray(COMMIT.bytes, -4).equals(pageCacheId(file))
  return isSamePageCache ? undefined : record.subarray(0, COMMIT.bytes)
}

/** Syncs the file and removes its checkpoint. With `commit`, it first discards all commits after that one. */
export function settle(file: number, commit?: Buffer): void {
  if (commit) for (const page of META_PAGES) writeSync(file, commit, 0, COMMIT.bytes, page + COMMIT.at)
  fdatasyncSync(file)

  writeSync(file, NO_RECORD, 0, RECORD_BYTES, RECORD_AT)
  fdatasyncSync(file)
}

/**
 * Writes the record of a checkpoint, without syncing it. If `cacheId` is omitted, the next writer rolls back
 * to the checkpoint even without a reboot.
 */
export function writeRecord(file: number, commit: Buffer, cacheId?: Buffer): void {
  const record = Buffer.concat(cacheId ? [commit, cacheId] : [commit], RECORD_BYTES)
  record.writeUInt32LE(checksum(record.subarray(0, -4)), RECORD_BYTES - 4)
  writeSync(file, record, 0, RECORD_BYTES, RECORD_AT)
}

function isIntact(record: Buffer): boolean {
  return record.readUInt32LE(RECORD_BYTES - 4) === checksum(record.subarray(0, -4))
}

/** Identifies the kernel's cache of a file. It changes with a reboot, a new mount of the volume, and in a copy. */
function pageCacheId(file: number): Buffer {
  const { dev, ino } = fstatSync(file, { bigint: true })
  return hash('sha256', `${describeMount(dev)} ${ino}`, 'buffer')
}

export interface CheckpointSource {
  /**
   * Opens a reader, which pins the pages of the newest commit. If it is undefined, the only checkpoint is
   * `NO_COMMIT`.
   */
  readonly read: (() => { release(): void }) | undefined
  /** Returns a counter of the bytes that commits have written. */
  writtenBytes(): number
}

interface Checkpoint {
  readonly commit: Buffer
  readonly reader: { release(): void } | undefined
  readonly writtenBytes: number
}

/** Takes the checkpoints of one writer, starting with one in the constructor. Use it only between transactions. */
export class Checkpoints {
  readonly #path: string
  readonly #source: CheckpointSource
  readonly #file: number
  readonly #cacheId: Buffer

  /** The newest checkpoint that is completely on disk. */
  #durable: Checkpoint | undefined
  /** The newest checkpoint that has been started. Only this one may write the record. */
  #newest: Checkpoint | undefined
  /** The checkpoint that is being taken in the background, if there is one. */
  #running: Promise<void> | undefined
  #timer: NodeJS.Timeout | undefined

  #failure: Fault | undefined
  #isClosed = false

  constructor(path: string, source: CheckpointSource) {
    this.#path = path
    this.#source = source
    this.#file = openSync(dataFile(path), 'r+')
    this.#cacheId = pageCacheId(this.#file)
    this.take()
  }

  /**
   * Schedules the checkpoint that will cover the next commit. If more than `unsyncedBytesMax` have been
   * written since the last checkpoint, it first takes one, because until then LMDB cannot reuse the pages
   * that those writes replaced.
   *
   * @throws Fault store/not-writable once a sync has failed
   */
  beforeCommit(unsyncedBytesMax: number): void {
    assert(!this.#isClosed, 'a closed store must not be written')

    const unsyncedBytes = this.#source.writtenBytes() - (this.#durable?.writtenBytes ?? 0)
    if (this.#failure || unsyncedBytes > unsyncedBytesMax) this.take()
    else if (unsyncedBytes > storeLimits.checkpointBytes.value) this.#start()

    this.#timer ??= setInterval(() => this.#start(), storeLimits.checkpointIntervalMs.value).unref()
  }

  /**
   * Takes a checkpoint, and blocks until it is on disk.
   *
   * @throws Fault store/not-writable, store/damaged
   */
  take(): void {
    assert(!this.#isClosed, 'a closed store must not be synced')
    if (this.#failure) throw this.#failure

    try {
      for (const _ of this.#steps()) fdatasyncSync(this.#file)
    } catch (cause) {
      throw this.#fail(cause)
    }
  }

  /**
   * Syncs everything and removes the checkpoint. After a failed sync it keeps the checkpoint, so that the
   * next writer rolls back to it.
   *
   * @returns false if the disk takes longer than `timeoutMs`. The file is then not written again.
   */
  async close(timeoutMs: number): Promise<boolean> {
    this.#isClosed = true
    clearInterval(this.#timer)
    this.#newest = undefined

    const synced = promisify(fdatasync)(this.#file).catch((cause) => this.#fail(cause))
    const isInTime = await Promise.race([
      Promise.all([synced, this.#running]),
      sleep(timeoutMs, false, { ref: false }),
    ])
    if (!isInTime) return false

    if (this.#failure === undefined) settle(this.#file)
    this.#durable?.reader?.release()
    closeSync(this.#file)
    return true
  }

  /** Starts a checkpoint in the background, unless one is running or a sync has failed. */
  #start(): void {
    if (this.#running || this.#failure) return

    const run = async (): Promise<void> => {
      for (const _ of this.#steps()) await promisify(fdatasync)(this.#file)
    }
    this.#running = run()
      .catch((cause) => {
        this.#fail(cause)
      })
      .finally(() => {
        this.#running = undefined
      })
  }

  /** Takes a checkpoint. At each `yield`, the caller syncs the file. */
  *#steps(): Generator<void> {
    clearInterval(this.#timer)
    this.#timer = undefined

    const commit = this.#source.read ? readLastCommit(this.#path, this.#file).commit : NO_COMMIT
    if (this.#durable?.commit.equals(commit)) return

    const own = { commit, reader: this.#source.read?.(), writtenBytes: this.#source.writtenBytes() }
    this.#newest = own

    // Release this checkpoint's reader if it fails or is superseded, and otherwise that of the checkpoint it replaces.
    let unneeded: Checkpoint | undefined = own
    try {
      // Sync the commit's pages before writing the record that refers to them.
      yield
      if (this.#newest !== own) return

      writeRecord(this.#file, commit, this.#cacheId)
      yield
      if (this.#newest !== own) return

      unneeded = this.#durable
      this.#durable = own
    } finally {
      unneeded?.reader?.release()
    }
  }

  /**
   * Records a failed sync as permanent, makes the next writer roll back to the last checkpoint, and returns
   * the fault. A sync must not be retried: Linux drops the pages that it has failed to write, so a second
   * attempt would succeed without them.
   */
  #fail(cause: unknown): Fault {
    const path = this.#path
    const message = `cannot sync the store in ${path} (${messageOf(cause)}): check the disk, then restart to resume from the last checkpoint`
    this.#failure =
      cause instanceof Fault ? cause : new Fault('store/not-writable', message, { path }, { cause })

    try {
      if (this.#durable) writeRecord(this.#file, this.#durable.commit)
    } catch {
      // Ignore the error. A volume that accepts no writes has to be mounted again, which also causes a
      // rollback.
    }
    return this.#failure
  }
}
