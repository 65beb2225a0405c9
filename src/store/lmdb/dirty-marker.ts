/**
 * Detects an unclean shutdown of the machine for a store that is not durable. Such a store's commits survive
 * a process exit, because the kernel holds the written pages, but they do not survive a machine crash.
 *
 * A marker file next to the store therefore records the id of the boot in which the store is being written.
 * It is removed once everything is on disk. A marker from another boot means that the machine crashed in
 * between.
 */
import { closeSync, existsSync, fsyncSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { dataFile } from './data-file.ts'

const BOOT_ID = '/proc/sys/kernel/random/boot_id'

function markerFile(directory: string): string {
  return join(directory, 'writing-since-boot')
}

/**
 * Checks that the store survived the last shutdown. Call this before opening it for writing.
 *
 * @throws Fault store/unclean if the machine crashed while the store was being written
 */
export function checkDirtyMarker(directory: string): void {
  const before = readOrNone(markerFile(directory))
  // An empty marker means that the machine crashed while creating it, before the store was written.
  if (before === undefined || before === '' || before === bootId() || !existsSync(dataFile(directory))) return
  throw new Fault(
    'store/unclean',
    `the machine crashed while the non-durable store in ${directory} was being written: remove the directory and restart, and the replica will resync from the feed`,
    { directory, boot: before },
  )
}

/** Writes the marker. Call this before the first commit that returns before its data is on disk. */
export function markDirty(directory: string): void {
  const boot = bootId()
  if (boot === undefined || readOrNone(markerFile(directory)) === boot) return
  const file = openSync(markerFile(directory), 'w')
  writeSync(file, utf8(boot))
  fsyncSync(file)
  closeSync(file)
  syncPath(directory)
}

/** Removes the marker. Call this once everything is on disk. */
export function markClean(directory: string): void {
  rmSync(markerFile(directory), { force: true })
  syncPath(directory)
}

/** Syncs to disk what a killed process left unsynced in this boot. Call `checkDirtyMarker` first. */
export function syncIfDirty(directory: string): void {
  if (!existsSync(markerFile(directory))) return
  if (existsSync(dataFile(directory))) syncPath(dataFile(directory))
  markClean(directory)
}

/** Removes the files of an untrusted store, except the lock of the process that holds it. */
export function discardStore(directory: string): void {
  rmSync(dataFile(directory), { force: true })
  rmSync(join(directory, 'lock.mdb'), { force: true })
  markClean(directory)
}

/**
 * Returns the kernel's boot id, or undefined if the system has none. Power loss is not detected on such
 * systems.
 */
function bootId(): string | undefined {
  return readOrNone(BOOT_ID)?.trim()
}

function readOrNone(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw error
  }
}

function syncPath(path: string): void {
  const opened = openSync(path, 'r')
  fsyncSync(opened)
  closeSync(opened)
}
