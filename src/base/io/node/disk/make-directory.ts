/** Creates a directory and its parents, like `mkdir -p`, so that they survive a power cut. */
import { closeSync, fsyncSync, mkdirSync, openSync, statSync } from 'node:fs'
import { dirname } from 'node:path'

/**
 * Creates the directory unless it exists, with at most two attempts for each path component. The `recursive`
 * option of Node 24.21 has no such bound, and blocks signals while it retries.
 *
 * @param mode the permissions of each directory that is created
 * @returns the first directory that was created, or undefined if `path` already existed
 * @throws the error of the system call
 */
export function makeDirectory(path: string, mode?: number): string | undefined {
  try {
    return makeOne(path, mode)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || dirname(path) === path) throw error

    // Create the missing parent, and try once more.
    const parent = makeDirectory(dirname(path), mode)
    const own = makeOne(path, mode)
    return parent ?? own
  }
}

/** Creates one directory durably. Returns its path, or undefined if it already existed. */
function makeOne(path: string, mode: number | undefined): string | undefined {
  try {
    mkdirSync(path, mode)
    syncDirectory(dirname(path))
    return path
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST' || !statSync(path).isDirectory()) throw error
    return undefined
  }
}

/** Makes the creation, renaming and removal of a directory's files durable. @throws the error of the system call */
export function syncDirectory(path: string): void {
  let directory: number | undefined
  try {
    directory = openSync(path, 'r')
    fsyncSync(directory)
  } catch (error) {
    // Ignore two errors: a directory may be writable but not readable, and some network file systems cannot
    // sync one.
    if (!['EACCES', 'EINVAL'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error
  } finally {
    if (directory !== undefined) closeSync(directory)
  }
}
