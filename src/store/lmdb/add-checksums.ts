/**
 * Converts a store that an earlier release wrote without page checksums, by copying its rows into a new file. Our build
 * of LMDB cannot open such a store, so this module reads its B-trees (mdb.c: MDB_meta, MDB_page, MDB_node, MDB_db).
 */
import { existsSync, fsyncSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import type { Logger } from '#io/logger.ts'
import { lockDirectory } from '#io/node/disk/directory-lock.ts'
import { freeDiskBytes } from '#io/node/disk/free-space.ts'
import { bootId } from '#io/node/disk/mount.ts'
import { type KeyValue, TABLES } from '#io/storage/key-value.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { findCheckpoint } from './checkpoints.ts'
import {
  bytesOnDisk,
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

/**
 * Converts the store in the directory `path` if it needs that. The old file stays until the new one is synced. A store
 * that cannot be read is marked as damaged.
 *
 * @throws Fault store/locked, store/disk-low; the signal's reason
 */
export async function addChecksums(
  { path, floorBytes }: { readonly path: string; readonly floorBytes: number },
  log: Logger,
  signal: AbortSignal,
): Promise<void> {
  if (!isPatched || !existsSync(dataFile(path)) || !withFile(dataFile(path), 'r', isOfOtherBuild)) return
  await using stack = new AsyncDisposableStack()
  stack.defer(lockDirectory(path, { code: 'store/locked', what: 'store' }))
  const [copyPath, dirtyMarker] = [join(path, 'converting'), join(path, 'writing-since-boot')]
  const removeCopy = (): void => rmSync(copyPath, { recursive: true, force: true })
  removeCopy()
  stack.defer(removeCopy)
  const { fd } = stack.use(await open(dataFile(path)))
  const isOfEarlierBoot = existsSync(dirtyMarker) && readFileSync(dirtyMarker, 'utf8') !== bootId()
  if (isOfEarlierBoot || findCheckpoint(path, fd))
    return markDamaged(path, `the store in ${path} has lost writes`)
  const bytes = bytesOnDisk(path)
  if (freeDiskBytes(path) < floorBytes + bytes) {
    const message = `adding checksums to the store in ${path} needs ${Math.ceil(bytes / 2 ** 30)} GiB above --min-free-disk: free some space, or remove that directory to have it rebuilt`
    throw new Fault('store/disk-low', message, { path })
  }
  log.info('adding checksums to a store of an earlier release', { path, bytes })
  const copy = openLmdb({ path: copyPath, mode: 'writer', durable: false, isDisposable: true, floorBytes })
  try {
    await copyTables(fd, copy, signal)
    await flushDataFile(copyPath) // `close` gives up on a slow disk
  } catch (error) {
    if (!(error instanceof RangeError)) throw error
    return markDamaged(path, `the store in ${path} is damaged (${messageOf(error)})`)
  } finally {
    await copy.close()
  }
  rmSync(lockFile(path), { force: true })
  renameSync(dataFile(copyPath), dataFile(path))
  withFile(path, 'r', fsyncSync)
  rmSync(dirtyMarker, { force: true })
}

async function copyTables(file: number, copy: KeyValue, signal: AbortSignal): Promise<void> {
  const [first, second] = [readPage(file, 0), readPage(file, 1)]
  const isFirstNewer = first.readBigUInt64LE(META.transactionAt) > second.readBigUInt64LE(META.transactionAt)
  for (const [name, record] of rowsOf(file, (isFirstNewer ? first : second).subarray(META.mainTableAt))) {
    const table = TABLES.find((one) => `${one}\0` === name.toString())
    if (table === undefined) continue
    const rows = rowsOf(file, record)
    for (let row = rows.next(); !row.done; await setImmediate(undefined, { signal }))
      copy.write((tx) => {
        for (let i = 0; i < ROWS_PER_COMMIT && !row.done; i++, row = rows.next())
          tx.append(table, ...row.value)
      })
  }
}

type Rows = Generator<[key: Buffer, value: Buffer], void>

function* rowsOf(file: number, table: Buffer): Rows {
  if (table.readUInt16LE(TABLE.depthAt) > 0) yield* rowsBelow(file, pageNumberIn(table, TABLE.rootAt))
}

function* rowsBelow(file: number, number: number): Rows {
  const page = readPage(file, number)
  const body = page.subarray(PAGE.headerBytes)
  for (let pointerAt = 0; pointerAt < page.readUInt16LE(PAGE.lowerAt); pointerAt += 2) {
    const node = body.subarray(body.readUInt16LE(pointerAt))
    if (page.readUInt16LE(PAGE.flagsAt) & PAGE.isBranch) yield* rowsBelow(file, pageNumberIn(node, 0))
    else {
      const valueAt = NODE.headerBytes + node.readUInt16LE(NODE.keyLengthAt)
      const isOverflow = node.readUInt16LE(NODE.flagsAt) & NODE.isOverflow
      // No value needs more than one overflow page.
      const value = isOverflow
        ? readPage(file, pageNumberIn(node, valueAt)).subarray(PAGE.headerBytes)
        : node.subarray(valueAt)
      yield [node.subarray(NODE.headerBytes, valueAt), value.subarray(0, node.readUInt32LE())]
    }
  }
}

function readPage(file: number, number: number): Buffer {
  const page = readAt(file, number * PAGE_BYTES, PAGE_BYTES)
  if (pageNumberIn(page, 0) !== number) throw new RangeError(`page ${number} is missing`)
  return page
}

function pageNumberIn(bytes: Buffer, at: number): number {
  return bytes.readUIntLE(at, PAGE_NUMBER_BYTES)
}
