/**
 * Moves a damaged store's data file aside, so that its replica or master can rebuild the store from empty. A
 * marker file in the store's directory holds the reason, and the marker's name is the stage of the repair:
 *
 * 1. `damaged`: any thread or process has found damage. The store must not be used again.
 * 2. `refilling`: the data file has been moved away, and the new one is not complete yet.
 * 3. `repaired`: the new store is complete. The marker remains as a record of the last repair.
 *
 * Each step is a rename, so a repair continues after a kill or a power cut.
 */
import {
  existsSync,
  fsyncSync,
  globSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { constants } from 'node:os'
import { basename, join } from 'node:path'
import { lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import {
  bytesOnDisk,
  damaged,
  dataFile,
  discardStore,
  lockFile,
  META_PAGES,
  PAGE_BYTES,
  readAt,
  withFile,
} from './data-file.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'

/**
 * The errors that mean a file is unreadable. 117 is Linux's EUCLEAN, which file systems return, like EBADMSG,
 * if their own records of a file are damaged.
 */
const UNREADABLE = [constants.errno.EIO, constants.errno.EBADMSG, 117]
/**
 * The time within which a second crash counts as a crash loop. A single crash may be a race, which does not
 * justify a rebuild.
 */
const CRASH_WINDOW_MS = 3_600_000

/**
 * Records that the store in the directory `path` is damaged. On a full disk the reason may be lost, but an
 * empty marker has the same effect.
 */
export function markDamaged(path: string, reason: string): void {
  ifPossible(() => writeFileSync(join(path, 'damaged'), reason, { flag: 'wx', flush: true }))
}

/**
 * Marks a store as damaged if its file is too short for LMDB's two meta pages. Without the mark, readers
 * would assume that the store is just being created.
 */
export function markIfTruncated(path: string): void {
  const { size = Number.POSITIVE_INFINITY } = statSync(dataFile(path), { throwIfNoEntry: false }) ?? {}
  if (size < 2 * PAGE_BYTES) markDamaged(path, damaged(path, 'its file is truncated').message)
}

/**
 * Marks a store as damaged if the disk cannot read its meta pages, or the page at which SIGBUS last ended a
 * process (vendor/lmdb/crashes.h). No thread of this process may have the store open.
 *
 * @throws the error of a write if the whole disk is failing, because the store may then be intact
 */
export function markIfUnreadable(path: string): void {
  for (const file of [dataFile(path), lockFile(path)]) {
    // The signal handler leaves the offset of a bus error in this file.
    const hint = `${file}.bus-error`
    const recorded = ifPossible(() => readFileSync(hint))
    const offsets = file === dataFile(path) ? [...META_PAGES] : []
    if (recorded?.length === 8) offsets.push(recorded.readUIntLE(0, 6))

    for (const offset of offsets.filter((at) => isUnreadable(file, at))) {
      // Prove with a write that the disk as a whole works, and then try the read again.
      writeFileSync(hint, recorded ?? Uint8Array.of(0), { flush: true })
      if (isUnreadable(file, offset))
        markDamaged(path, damaged(path, `the disk cannot read byte ${offset} of ${basename(file)}`).message)
    }

    ifPossible(() => rmSync(hint))
  }
}

/**
 * Marks a store as damaged if processes keep crashing within LMDB, or after reading a damaged page
 * (vendor/lmdb/crashes.h).
 */
export function markIfCrashing(path: string, unixMs = Date.now()): void {
  const hint = join(path, 'crashes')
  const times = ifPossible(() => readFileSync(hint)) ?? Buffer.of()

  // Count the recent crashes. The file has a Unix time in seconds for each crash, in 8 bytes.
  let recent = 0
  for (let at = 0; at + 8 <= times.length; at += 8)
    if (Math.abs(unixMs - 1_000 * times.readUIntLE(at, 6)) < CRASH_WINDOW_MS) recent++

  if (recent > 1)
    markDamaged(path, damaged(path, `LMDB has crashed in it ${recent} times in an hour`).message)
  if (recent === 0) ifPossible(() => rmSync(hint))
}

function isUnreadable(path: string, offset: number): boolean {
  try {
    withFile(path, 'r', (file) => readAt(file, offset, 1))
    return false
  } catch (error) {
    // Ignore any other error, because opening the store will report it.
    return UNREADABLE.includes(-((error as NodeJS.ErrnoException).errno ?? 0))
  }
}

/** Returns the reason for a store's repair if it is at this stage, or else undefined. */
export function repairReason(path: string, stage: 'damaged' | 'refilling' | 'repaired'): string | undefined {
  const marker = join(path, stage)
  if (!existsSync(marker)) return undefined
  return ifPossible(() => readFileSync(marker, 'utf8')) || `the store in ${path} is damaged`
}

/**
 * Sets a store aside if it is marked as damaged. No thread of this process may have it open.
 *
 * @throws Fault store/locked
 */
export function setAsideIfDamaged(path: string): void {
  if (repairReason(path, 'damaged') === undefined) return

  const unlock = lockDirectory(path, { code: 'store/locked', what: 'store' })
  try {
    const data = dataFile(path)
    // Name the moved file by its inode, so that it cannot replace the file of an earlier repair.
    if (existsSync(data)) renameSync(data, join(path, `damaged-${statSync(data, { bigint: true }).ino}.mdb`))
    discardStore(path)
    rmSync(join(path, 'crashes'), { force: true })

    // Sync the rename, because the new store would be set aside too if `damaged` came back after a power cut.
    renameSync(join(path, 'damaged'), join(path, 'refilling'))
    withFile(path, 'r', fsyncSync)
  } finally {
    unlock()
  }
}

/** Lists the damaged files that have been set aside in a store's directory. */
export function setAsideFiles(path: string): string[] {
  return globSync('damaged-*.mdb', { cwd: path }).map((name) => join(path, name))
}

/** Returns the disk space that `setAsideFiles` occupy, in bytes. */
export function setAsideBytes(path: string): number {
  return setAsideFiles(path).reduce((sum, file) => sum + bytesOnDisk(path, file), 0)
}

/** Ends the repair of a store that is complete again. */
export function finishRepair(path: string): void {
  renameSync(join(path, 'refilling'), join(path, 'repaired'))
}
