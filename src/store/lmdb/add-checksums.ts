/**
 * Converts a store without page checksums, as release 0.1.0 wrote it, by copying its rows into a new file. The old
 * file stays until the new one is synced, so a conversion that is interrupted loses nothing, and starts over.
 *
 * Our build of LMDB cannot open such a store, so this module reads its B-trees (mdb.c: MDB_meta, MDB_page, MDB_node
 * and MDB_db).
 */
import { existsSync, fsyncSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import type { Logger } from '#base/io/logger.ts'
import { lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { bootId } from '#base/io/node/disk/mount.ts'
import { type KeyValue, TABLES } from '#base/io/storage/key-value.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import {
  bytesOnDisk,
  damaged,
  dataFile,
  flushDataFile,
  isOfOtherBuild,
  lockFile,
  PAGE_BYTES,
  readAt,
  withFile,
} from './data-file.ts'
import { openLmdb } from './key-value.ts'
import { isPatched } from './load.ts'
import { markDamaged } from './set-aside.ts'

const META = { mainTableAt: 96, transactionAt: 152 }
const PAGE = { flagsAt: 18, lowerAt: 20, headerBytes: 24, isBranch: 1 }
const NODE = { flagsAt: 4, keyLengthAt: 6, headerBytes: 8, isOverflow: 1 }
const TABLE = { depthAt: 6, rootAt: 40 }
const PAGE_NUMBER_BYTES = 6
const ROWS_PER_COMMIT = 2_000
/** The file that holds the boot ID while such a store has writes that are not synced. */
const UNSYNCED_MARKER = 'writing-since-boot'

interface Location {
  /** The store's directory. */
  readonly path: string
  /** The disk space that the conversion must leave free. */
  readonly floorBytes: number
}

type Rows = Generator<[key: Buffer, value: Buffer], void>

/**
 * Converts a store if it needs that. One that cannot be read is marked as damaged.
 *
 * @throws Fault store/locked, store/disk-low; the signal's reason
 */
export async function addChecksums(location: Location, log: Logger, signal: AbortSignal): Promise<void> {
  const { path, floorBytes } = location
  if (!isPatched || !existsSync(dataFile(path)) || !withFile(dataFile(path), 'r', isOfOtherBuild)) return

  using stack = new DisposableStack()
  stack.defer(lockDirectory(path, { code: 'store/locked', what: 'store' }))

  const copyPath = join(path, 'converting')
  const removeCopy = (): void => rmSync(copyPath, { recursive: true, force: true })
  removeCopy()
  stack.defer(removeCopy)

  const marker = join(path, UNSYNCED_MARKER)
  if (existsSync(marker) && readFileSync(marker, 'utf8') !== bootId())
    return markDamaged(path, damaged(path, 'it was open during a power cut').message)

  const bytes = bytesOnDisk(path)
  if (freeDiskBytes(path) < floorBytes + bytes) {
    const message = `adding checksums to the store in ${path} needs ${Math.ceil(bytes / 2 ** 30)} GiB above --min-free-disk: free some space`
    throw new Fault('store/disk-low', message, { path })
  }

  log.info('adding page checksums to a store', { path, bytes })
  try {
    await copyStore(path, { path: copyPath, floorBytes }, signal)
  } catch (error) {
    if (!(error instanceof RangeError)) throw error
    return markDamaged(path, damaged(path, messageOf(error)).message)
  }

  rmSync(lockFile(path), { force: true })
  renameSync(dataFile(copyPath), dataFile(path))
  withFile(path, 'r', fsyncSync)
  rmSync(marker, { force: true })
}

/** Copies all rows into a new store, and syncs it. @throws RangeError if a page is missing or malformed */
async function copyStore(from: string, to: Location, signal: AbortSignal): Promise<void> {
  await using file = await open(dataFile(from))
  const copy = openLmdb({
    path: to.path,
    mode: 'writer',
    durable: false,
    isDisposable: true,
    floorBytes: to.floorBytes,
  })

  try {
    await copyTables(file.fd, copy, signal)
    // Sync here, because `close` gives up on a slow disk.
    await flushDataFile(to.path)
  } finally {
    await copy.close()
  }
}

async function copyTables(file: number, copy: KeyValue, signal: AbortSignal): Promise<void> {
  const transactionOf = (meta: Buffer): bigint => meta.readBigUInt64LE(META.transactionAt)
  const first = readPage(file, 0)
  const second = readPage(file, 1)
  const newest = transactionOf(first) > transactionOf(second) ? first : second

  // The rows of the main table describe the other tables.
  for (const [name, record] of rowsOf(file, newest.subarray(META.mainTableAt))) {
    const table = TABLES.find((one) => `${one}\0` === name.toString())
    if (table === undefined) continue

    const rows = rowsOf(file, record)
    let row = rows.next()
    while (!row.done) {
      copy.write((tx) => {
        for (let i = 0; i < ROWS_PER_COMMIT && !row.done; i++, row = rows.next())
          tx.append(table, ...row.value)
      })
      await setImmediate(undefined, { signal })
    }
  }
}

function* rowsOf(file: number, table: Buffer): Rows {
  if (table.readUInt16LE(TABLE.depthAt) > 0) yield* rowsBelow(file, pageNumberIn(table, TABLE.rootAt))
}

function* rowsBelow(file: number, number: number): Rows {
  const page = readPage(file, number)
  const body = page.subarray(PAGE.headerBytes)
  const isBranch = (page.readUInt16LE(PAGE.flagsAt) & PAGE.isBranch) !== 0

  for (let pointerAt = 0; pointerAt < page.readUInt16LE(PAGE.lowerAt); pointerAt += 2) {
    const node = body.subarray(body.readUInt16LE(pointerAt))
    if (isBranch) yield* rowsBelow(file, pageNumberIn(node, 0))
    else yield rowIn(file, node)
  }
}

function rowIn(file: number, node: Buffer): [key: Buffer, value: Buffer] {
  const valueAt = NODE.headerBytes + node.readUInt16LE(NODE.keyLengthAt)
  const key = node.subarray(NODE.headerBytes, valueAt)

  // No value needs more than one overflow page.
  const isOverflow = (node.readUInt16LE(NODE.flagsAt) & NODE.isOverflow) !== 0
  const value = isOverflow
    ? readPage(file, pageNumberIn(node, valueAt)).subarray(PAGE.headerBytes)
    : node.subarray(valueAt)
  return [key, value.subarray(0, node.readUInt32LE())]
}

function readPage(file: number, number: number): Buffer {
  const page = readAt(file, number * PAGE_BYTES, PAGE_BYTES)
  if (pageNumberIn(page, 0) !== number) throw new RangeError(`page ${number} is missing`)
  return page
}

function pageNumberIn(bytes: Buffer, at: number): number {
  return bytes.readUIntLE(at, PAGE_NUMBER_BYTES)
}
