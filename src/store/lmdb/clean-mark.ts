/**
 * Tells whether a store that is not durable can be trusted. Its commits survive the end of the process,
 * because the kernel holds the written pages. They do not survive a crash of the machine. So a mark file
 * beside the store names the boot in which the store is being written. The mark is removed when everything is
 * on disk. A mark from another boot means that the machine crashed in between.
 */
import { closeSync, existsSync, fsyncSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { dataFile } from './data-file.ts'

const BOOT_ID = '/proc/sys/kernel/random/boot_id'

function markFile(directory: string): string {
  return join(directory, 'writing-since-boot')
}

/**
 * Call this before opening a store for writing.
 * @throws Fault store/unclean if the machine crashed while the store was being written
 */
export function checkMark(directory: string): void {
  const before = readOrNone(markFile(directory))
  // An empty mark: the machine crashed while the mark was created, before the store was written.
  if (before === undefined || before === '' || before === bootId() || !existsSync(dataFile(directory))) return
  throw new Fault(
    'store/unclean',
    `the machine crashed while the store in ${directory} was being written, and the store is not durable: remove the directory and start again; the replica refills it from the feed`,
    { directory, boot: before },
  )
}

/** Call this before the first commit that returns before its data is on disk. */
export function markWriting(directory: string): void {
  const boot = bootId()
  if (boot === undefined || readOrNone(markFile(directory)) === boot) return
  const file = openSync(markFile(directory), 'w')
  writeSync(file, utf8(boot))
  fsyncSync(file)
  closeSync(file)
  syncPath(directory)
}

/** Call this when everything is on disk. */
export function markClean(directory: string): void {
  rmSync(markFile(directory), { force: true })
  syncPath(directory)
}

/** Syncs what a killed process of this boot has left. Call `checkMark` first. */
export function syncMarked(directory: string): void {
  if (!existsSync(markFile(directory))) return
  if (existsSync(dataFile(directory))) syncPath(dataFile(directory))
  markClean(directory)
}

/** Removes an untrusted store, but not the lock of the process that holds it. */
export function discardStore(directory: string): void {
  rmSync(dataFile(directory), { force: true })
  rmSync(join(directory, 'lock.mdb'), { force: true })
  markClean(directory)
}

/** Undefined if the system does not report it. Power losses are not detected there. */
function bootId(): string | undefined {
  return readOrNone(BOOT_ID)?.trim()
}

function readOrNone(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch (thrown) {
    if ((thrown as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw thrown
  }
}

function syncPath(path: string): void {
  const opened = openSync(path, 'r')
  fsyncSync(opened)
  closeSync(opened)
}
