/**
 * Puts a replica's chunk directory on the volume of `--base-datadir`, by means of symbolic links, so that all
 * other code and commands need only the data directory.
 *
 * That directory holds the *objects* of the replica's snapshot: its chunks, and the *manifest* that lists
 * them. No object is opened here, because the volume may load its disk blocks lazily.
 */
import {
  accessSync,
  constants,
  existsSync,
  lstatSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  rmSync,
  symlinkSync,
  unlinkSync,
} from 'node:fs'
import { join } from 'node:path'
import { makeDirectory, syncDirectory } from '#base/io/node/disk/make-directory.ts'

/** Matches the names that a replica itself creates in its chunk directory. */
const OWN_ENTRY = /^(chunks|manifests|damaged|scrub-cursor|owned-by-replica|writer\.lock)$/

/** Reports whether a directory exists on a file system that is mounted read-only. */
export function isReadOnly(path: string): boolean {
  try {
    accessSync(path, constants.W_OK)
    return false
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EROFS'
  }
}

/**
 * Replaces the directory `local` with a link to a writable volume. @throws Error if that would delete a
 * snapshot, or files that are not the replica's
 */
export function linkDirectory(volume: string, local: string): void {
  if (existsSync(local) && realpathSync(local) === realpathSync(volume)) return

  if (!isLink(local)) {
    if (entriesOf(join(local, 'chunks')).some((entry) => entry.isFile()))
      throw new Error(`${local} already has a snapshot: move its contents there, or delete it`)
    const foreign = entriesOf(local).find(({ name }) => !OWN_ENTRY.test(name))
    if (foreign !== undefined) throw new Error(`${local} must become a link: move ${foreign.name} out of it`)
  }

  unlinkDirectory(local)
  rmSync(local, { recursive: true, force: true })
  symlinkSync(volume, local)
}

/** Removes `local` if it is a link to an earlier volume. */
export function unlinkDirectory(local: string): void {
  if (isLink(local)) unlinkSync(local)
}

/**
 * Links each object of a read-only volume into `local`, in place of any earlier links. Replacing or deleting an object
 * then affects only its link.
 *
 * @throws Error if the volume has no snapshot
 */
export function linkObjects(volume: string, local: string): void {
  if (entriesOf(join(volume, 'manifests')).length === 0)
    throw new Error('it is read-only, and has no snapshot')

  // Link the manifests last, because the presence of a manifest implies that its chunks are present.
  for (const folder of ['chunks', 'manifests']) linkEntries(join(volume, folder), join(local, folder))
}

/** Links each entry of `from` into `to`, and removes all other links there. Regular files in `to` are kept. */
function linkEntries(from: string, to: string): void {
  makeDirectory(to)

  const missing = new Set(entriesOf(from).map(({ name }) => name))
  for (const entry of entriesOf(to)) {
    const path = join(to, entry.name)
    const isStale =
      entry.isSymbolicLink() && !(missing.has(entry.name) && readlinkSync(path) === join(from, entry.name))
    if (isStale) unlinkSync(path)
    else missing.delete(entry.name)
  }

  for (const name of missing) symlinkSync(join(from, name), join(to, name))
  syncDirectory(to)
}

function isLink(path: string): boolean {
  return lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() ?? false
}

function entriesOf(path: string) {
  return existsSync(path) ? readdirSync(path, { withFileTypes: true }) : []
}
