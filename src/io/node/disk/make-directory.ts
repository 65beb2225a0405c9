/** Creates a directory and its parents, like `mkdir -p`. */
import { mkdirSync, statSync } from 'node:fs'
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
    const parent = makeDirectory(dirname(path), mode)
    const own = makeOne(path, mode)
    return parent ?? own
  }
}

function makeOne(path: string, mode: number | undefined): string | undefined {
  try {
    mkdirSync(path, mode)
    return path
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST' || !statSync(path).isDirectory()) throw error
    return undefined
  }
}
