/** Permissions in directories that several users write to. */
import { accessSync, constants, existsSync, readdirSync, type Stats, statSync } from 'node:fs'
import { open, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { messageOf } from '#base/lib/fault.ts'
import { nearestExisting } from './free-space.ts'

/** The search is breadth-first, so it leaves out only chunks and segments. */
const ENTRIES_MAX = 2_000
/** Without the sticky bit, which would keep one user from replacing or deleting another's files. */
const INHERITED_BITS = { directory: 0o2777, file: 0o644 }

/**
 * Gives a new file or directory the group and the permissions of its parent, whatever the umask, and under root also its
 * owner. It skips whatever this user or the file system does not allow.
 */
export async function inheritPermissions(path: string): Promise<void> {
  const { uid, gid, mode } = await stat(dirname(path))
  // Another user may have replaced it with a link.
  await using file = await open(path, constants.O_RDONLY | constants.O_NOFOLLOW)
  const bits = INHERITED_BITS[(await file.stat()).isDirectory() ? 'directory' : 'file']
  await file.chown(isRoot() ? uid : -1, gid).catch(() => {})
  await file.chmod(mode & bits).catch(() => {})
}

/** Returns the owner of a directory if this process is root's and the directory is not. */
export function otherOwnerOf(path: string): Pick<Stats, 'uid' | 'gid'> | undefined {
  const found = isRoot() && existsSync(path) ? statSync(path) : undefined
  return found?.uid === 0 ? undefined : found
}

/**
 * Returns why this user cannot create a directory, or change something in it. Returns undefined if it can.
 *
 * @param user checks for that user too, but only by the mode bits and its primary group
 * @param contents what to check inside. `folders` suits a directory whose files are only ever replaced
 */
export function whyUnwritable(
  path: string,
  {
    user,
    contents = 'all',
  }: { readonly user?: ReturnType<typeof otherOwnerOf>; readonly contents?: 'all' | 'folders' | 'none' } = {},
): string | undefined {
  const existing = nearestExisting(resolve(path))
  if (!statSync(existing).isDirectory()) return `${existing} is not a directory`
  const queue = [existing]
  for (const entry of queue)
    try {
      const found = statSync(entry)
      accessSync(entry, constants.W_OK)
      if (user && !mayWrite(user, found)) return `user ${user.uid} may not write to ${entry}`
      if (!found.isDirectory() || existing !== resolve(path) || contents === 'none') continue
      const children = readdirSync(entry, { withFileTypes: true }).filter(
        (one) => one.name !== 'lost+found' && (one.isDirectory() || contents === 'all'),
      )
      queue.push(...children.slice(0, ENTRIES_MAX - queue.length).map(({ name }) => join(entry, name)))
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') return messageOf(error)
    }
  return undefined
}

function mayWrite(user: Pick<Stats, 'uid' | 'gid'>, { uid, gid, mode }: Stats): boolean {
  const { S_IWUSR, S_IWGRP, S_IWOTH } = constants
  return (mode & (uid === user.uid ? S_IWUSR : gid === user.gid ? S_IWGRP : S_IWOTH)) !== 0
}

function isRoot(): boolean {
  return process.geteuid?.() === 0
}
