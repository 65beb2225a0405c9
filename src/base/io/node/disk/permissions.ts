/** Permissions in directories that several users write to. */
import { accessSync, constants, existsSync, readdirSync, type Stats, statSync } from 'node:fs'
import { open, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { messageOf } from '#base/lib/fault.ts'
import { nearestExisting } from './free-space.ts'

/**
 * The most entries that `whyUnwritable` checks. Its search is breadth-first, so the limit skips only deeply
 * nested files, which are snapshot chunks and log segments.
 */
const ENTRIES_MAX = 2_000
/**
 * The mode bits that a new entry takes from its parent. They exclude the sticky bit, which would keep one
 * user from replacing or deleting another's files.
 */
const INHERITED_BITS = { directory: 0o2777, file: 0o644 }

/**
 * Gives a new file or directory the group and the permissions of its parent, whatever the umask, and under root also its
 * owner. It skips whatever this user or the file system does not allow.
 */
export async function inheritPermissions(path: string): Promise<void> {
  const { uid, gid, mode } = await stat(dirname(path))

  // Do not follow a symbolic link, because another user may have replaced the new entry with one.
  await using file = await open(path, constants.O_RDONLY | constants.O_NOFOLLOW)
  const bits = INHERITED_BITS[(await file.stat()).isDirectory() ? 'directory' : 'file']
  await file.chown(isRoot() ? uid : -1, gid).catch(() => {})
  await file.chmod(mode & bits).catch(() => {})
}

/**
 * Returns the owner of `path` if this process runs as root and another user owns the path. Otherwise returns
 * undefined.
 */
export function otherOwnerOf(path: string): Pick<Stats, 'uid' | 'gid'> | undefined {
  const found = isRoot() && existsSync(path) ? statSync(path) : undefined
  return found?.uid === 0 ? undefined : found
}

/**
 * Returns why this user cannot create a directory, or change something in it. Returns undefined if it can.
 *
 * @param user another user who must have access too, judged only by the mode bits and that user's primary
 * group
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

  // Search breadth-first. If `path` does not exist yet, check only the ancestor in which it would be created.
  const queue = [existing]
  for (const entry of queue) {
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
  }
  return undefined
}

function mayWrite(user: Pick<Stats, 'uid' | 'gid'>, { uid, gid, mode }: Stats): boolean {
  if (uid === user.uid) return (mode & constants.S_IWUSR) !== 0
  if (gid === user.gid) return (mode & constants.S_IWGRP) !== 0
  return (mode & constants.S_IWOTH) !== 0
}

function isRoot(): boolean {
  return process.geteuid?.() === 0
}
