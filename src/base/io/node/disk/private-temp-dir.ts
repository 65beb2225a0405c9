/**
 * Per-user directories in the system's temporary directory that no other user can have written to (CWE-379).
 */
import { lstatSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { makeDirectory } from './make-directory.ts'

const OWNER_ONLY = 0o700
const GROUP_OR_OTHERS = 0o077

/**
 * Returns the directory for Node's compile cache, or undefined if no private one is available. It holds code
 * that Drover runs, so no other user may write to it.
 */
export function compileCacheDir(): string | undefined {
  return privateTempDir('drover-code-cache')
}

/**
 * Creates a private directory if it is missing. It persists for later processes of the same user.
 *
 * @returns its path, or undefined if it cannot be created or the path is anything but a private directory
 */
export function privateTempDir(name: string, parent = tmpdir()): string | undefined {
  const user = process.geteuid?.()
  const path = join(parent, `${name}-${user ?? 'own'}`)

  try {
    makeDirectory(path, OWNER_ONLY)
    const found = lstatSync(path)
    // Skip the check on Windows, which has no user IDs or modes, but gives each user a separate temporary
    // directory.
    const isPrivate = user === undefined || (found.uid === user && (found.mode & GROUP_OR_OTHERS) === 0)
    return found.isDirectory() && isPrivate ? path : undefined
  } catch {
    return undefined // read-only, full, or a file
  }
}
