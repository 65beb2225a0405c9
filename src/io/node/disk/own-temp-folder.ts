/** A folder in the system's temporary folder that no other user can have filled (CWE-379). */
import { lstatSync, mkdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const OWNER_ALONE = 0o700
const GROUP_OR_OTHERS = 0o077

/** For Node's compile cache. It holds code that our processes run, so no other user may write to it. */
export function codeCacheFolder(): string | undefined {
  return ownTempFolder('code-of-drover')
}

/**
 * Makes the folder if it is missing. It stays for later processes of this user.
 * @returns its path; undefined if it cannot be made, or if its name is taken by anything but a private folder
 */
export function ownTempFolder(name: string, parent = tmpdir()): string | undefined {
  const user = process.geteuid?.()
  const path = join(parent, `${name}-${user ?? 'own'}`)
  try {
    mkdirSync(path, { mode: OWNER_ALONE, recursive: true })
    const found = lstatSync(path)
    // Windows has no such owners and modes. There each user has a temporary folder.
    const isPrivate = user === undefined || (found.uid === user && (found.mode & GROUP_OR_OTHERS) === 0)
    return found.isDirectory() && isPrivate ? path : undefined
  } catch {
    return undefined // read-only, full, or a file
  }
}
