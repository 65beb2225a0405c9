/**
 * Memory limits of this process's control groups (cgroup v2 or v1, if any). Every group up to the root is
 * read, because any of them may be the tightest. File pages do not count as used, except dirty ones: the
 * kernel reclaims them before it kills a process.
 */
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { MemoryUse } from '#base/io/memory.ts'

/** Reads one cgroup's memory use. Returns undefined if the group has no limit or no longer exists. */
type CgroupReader = () => MemoryUse | undefined

/**
 * Finds the cgroups that can have a limit, in no particular order. They are found once and read often.
 *
 * @param root `/` except in tests
 */
export function findCgroups(root: string): readonly CgroupReader[] {
  const lines = (tryReadText(join(root, 'proc/self/cgroup')) ?? '').split('\n')
  const v2Path = lines.find((line) => line.startsWith('0::'))?.slice(3)
  const v1Path = lines.find((line) => line.split(':')[1]?.split(',').includes('memory'))?.split(':')[2]

  const v2Dirs = v2Path === undefined ? [] : groupDirs(join(root, 'sys/fs/cgroup'), v2Path, 'memory.max')
  const v1Dirs =
    v1Path === undefined ? [] : groupDirs(join(root, 'sys/fs/cgroup/memory'), v1Path, 'memory.limit_in_bytes')
  return [...v2Dirs.map(version2), ...v1Dirs.map(version1)]
}

/**
 * Returns the directories of the groups that have a `limitFile`, from the process's own group up to the
 * mount's root. In a container, `path` may belong to the host's namespace, and then only the root exists.
 */
function groupDirs(mount: string, path: string, limitFile: string): string[] {
  const out: string[] = []
  for (let dir = join(mount, path); ; dir = dirname(dir)) {
    if (existsSync(join(dir, limitFile))) out.push(dir)
    if (dir === mount || dir.length <= mount.length) return out
  }
}

function version2(dir: string): CgroupReader {
  return () => {
    const limitBytes = number(tryReadText(join(dir, 'memory.max')))
    const usedBytes = number(tryReadText(join(dir, 'memory.current')))
    if (limitBytes === undefined || usedBytes === undefined) return undefined // "max", or the group was removed

    const stat = numericFields(tryReadText(join(dir, 'memory.stat')))
    const cached = stat('active_file') + stat('inactive_file') + stat('slab_reclaimable')
    const unwritten = stat('file_dirty') + stat('file_writeback')
    return { source: 'cgroup v2', limitBytes, usedBytes: unreclaimableBytes(usedBytes, cached, unwritten) }
  }
}

/** cgroup v1 reports "no limit" as a huge number of pages. */
const UNLIMITED_BYTES = 2 ** 62

function version1(dir: string): CgroupReader {
  return () => {
    const limitBytes = number(tryReadText(join(dir, 'memory.limit_in_bytes')))
    const usedBytes = number(tryReadText(join(dir, 'memory.usage_in_bytes')))
    if (limitBytes === undefined || usedBytes === undefined || limitBytes > UNLIMITED_BYTES) return undefined

    const stat = numericFields(tryReadText(join(dir, 'memory.stat')))
    const cached = stat('total_active_file') + stat('total_inactive_file')
    const unwritten = stat('total_dirty') + stat('total_writeback')
    return { source: 'cgroup v1', limitBytes, usedBytes: unreclaimableBytes(usedBytes, cached, unwritten) }
  }
}

/**
 * Returns the used memory minus the caches that the kernel can reclaim. Unwritten pages still count as used.
 */
function unreclaimableBytes(usedBytes: number, cachedBytes: number, unwrittenBytes: number): number {
  return Math.max(0, usedBytes - Math.max(0, cachedBytes - unwrittenBytes))
}

/** Reads numbers from lines of the form `name number`. A missing name is 0. */
export function numericFields(lines: string | undefined): (name: string) => number {
  // Search the text instead of splitting it, because this runs ten times a second and needs only a few of
  // fifty lines.
  return (name) => Number(new RegExp(`^${name}[: \\t]+(\\d+)`, 'm').exec(lines ?? '')?.[1] ?? 0)
}

function number(written: string | undefined): number | undefined {
  const trimmed = written?.trim() ?? ''
  return /^\d+$/.test(trimmed) ? Number(trimmed) : undefined
}

/** Reads a text file. Returns undefined if that fails, for example because the file no longer exists. */
export function tryReadText(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return undefined
  }
}
