/** Finds and opens the database files of reth on this machine. It never locks, maps or writes them. */
import { closeSync, constants, existsSync, openSync, readdirSync, readSync, statSync } from 'node:fs'
import { isAbsolute, join } from 'node:path'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { createUncachedReader } from '#base/io/node/disk/read-uncached.ts'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import type { RethFiles } from '#replica/state-sync/reth/find-database.ts'

/** The path of the database file within reth's data directory. */
const IN_DATADIR = 'db/mdbx.dat'
/** Matches a line of /proc/PID/maps that maps reth's database, and captures the file's path. */
const MAPPED_FILE = /^[^/\n]*(\/.*\/db\/mdbx\.dat)$/m
/** The flag with which Linux resolves a path to a descriptor without opening the file. Node does not export it. */
const O_PATH = 0o10_000_000

/**
 * Creates the access to reth's database files. It lists the file in `--reth-datadir` or, without that option,
 * the files of all running reth processes. With `--state-sync-enode` it does not search the processes,
 * because the operator has chosen another source.
 */
export function createRethFiles({
  rethDataPath,
  stateSyncEnodes,
}: Pick<StateSyncOptions, 'rethDataPath' | 'stateSyncEnodes'>): RethFiles {
  const readUncached = createUncachedReader()
  return {
    isNamed: rethDataPath !== undefined,
    list() {
      if (rethDataPath !== undefined) return [join(rethDataPath, IN_DATADIR)]
      if (stateSyncEnodes.length > 0 || !existsSync('/proc')) return []

      const processes = readdirSync('/proc').filter((name) => /^\d+$/.test(name))
      return [...new Set(processes.flatMap(databasesOf))]
    },
    open: (path) => withReadFault(() => withRegularFile(path, (file) => openDatabase(file, readUncached))),
  }
}

/** Opens a database file twice: for reads through the page cache, and if possible for direct I/O. */
function openDatabase(
  path: string,
  readUncached: ReturnType<typeof createUncachedReader>,
): ReturnType<RethFiles['open']> {
  // Use `O_NONBLOCK`, so that another process's lease on the file cannot block the thread.
  const flags = constants.O_RDONLY | constants.O_NONBLOCK
  const cached = openSync(path, flags)
  let direct: number | undefined
  try {
    direct = openSync(path, flags | constants.O_DIRECT)
  } catch {
    // The file system has no direct I/O, so reads go through the page cache.
  }

  return {
    read: (offset, length, cache) =>
      withReadFault(() => {
        if (cache === 'uncached' && direct !== undefined) {
          const uncached = readUncached(direct, offset, length)
          if (uncached !== undefined) return uncached
        }

        const bytes = new Uint8Array(length)
        return bytes.subarray(0, readSync(cached, bytes, 0, length, offset))
      }),
    [Symbol.dispose]() {
      closeSync(cached)
      if (direct !== undefined) closeSync(direct)
    },
  }
}

/**
 * Returns the database that a process has mapped. If its mappings are unreadable because it belongs to
 * another user, returns the database in its `--datadir`.
 */
function databasesOf(pid: string): string[] {
  const maps = tryReadText(`/proc/${pid}/maps`)
  if (maps) {
    const path = maps.includes(IN_DATADIR) ? MAPPED_FILE.exec(maps)?.[1] : undefined
    if (path === undefined) return []
    // If the path does not exist here, the process runs in a container, so reach the file through that
    // process's root.
    return [existsSync(path) ? path : `/proc/${pid}/root${path}`]
  }

  const [program = '', ...args] = (tryReadText(`/proc/${pid}/cmdline`) ?? '').split('\0')
  const datadir = /(?:^|\0)--datadir[=\0]([^\0]+)/.exec(args.join('\0'))?.[1]
  if (datadir === undefined || !isAbsolute(datadir)) return []

  // List the database of a program named reth even if this user cannot see the file, so that opening it
  // reports the missing permission.
  const path = join(datadir, IN_DATADIR)
  return /reth[^/]*$/.test(program) || existsSync(path) ? [path] : []
}

/**
 * Checks that `path` leads to a regular file, and calls `open` with a path to that same file, even if a link
 * changes meanwhile. The check must come first, because any local user can make a process name a path, and
 * merely opening a device, such as a watchdog, has effects.
 */
function withRegularFile<T>(path: string, open: (path: string) => T): T {
  const handle = existsSync('/proc/self/fd') ? openSync(path, O_PATH) : undefined
  try {
    // Use the path itself if there is no /proc, because only the operator can have named it then.
    const resolved = handle === undefined ? path : `/proc/self/fd/${handle}`
    if (!statSync(resolved).isFile()) throw new Error(`${path} is not a regular file`)
    return open(resolved)
  } finally {
    if (handle !== undefined) closeSync(handle)
  }
}

/** Calls `access`, and converts any error into a fault that tells the operator how to grant access. */
function withReadFault<T>(access: () => T): T {
  try {
    return access()
  } catch (cause) {
    throw new Fault(
      'reth-db/not-readable',
      `cannot read the database (${messageOf(cause)}): let the replica's user read it, and set --reth-datadir to reth's --datadir (docs/operations/full-state.md)`,
      {},
      { cause },
    )
  }
}
