/** Finds and opens the database files of reth on this machine. It never locks, maps or writes them. */
import { closeSync, constants, existsSync, fstatSync, openSync, readdirSync, readSync } from 'node:fs'
import { isAbsolute, join } from 'node:path'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { createUncachedReader } from '#base/io/node/disk/read-uncached.ts'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import type { RethFiles } from '#replica/state-sync/reth/find-database.ts'

const IN_DATADIR = 'db/mdbx.dat'
/** The path at the end of a line of /proc/PID/maps. */
const MAPPED_FILE = /^[^/\n]*(\/.*\/db\/mdbx\.dat)$/m

/**
 * Returns the file in `--reth-datadir` or, without that option, those of the running processes. An operator who names
 * nodes with `--state-sync-enode` has chosen the source, so nothing is searched then.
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
    open(path) {
      const cached = explained(() => openFile(path, 0))
      let direct: number | undefined
      try {
        direct = openFile(path, constants.O_DIRECT)
      } catch {
        // The file system has no direct I/O, so reads go through the page cache.
      }
      return {
        read: (offset, length, cache) =>
          explained(() => {
            const isDirect = cache === 'uncached' && direct !== undefined
            const uncached = isDirect ? readUncached(direct as number, offset, length) : undefined
            if (uncached !== undefined) return uncached
            const bytes = new Uint8Array(length)
            return bytes.subarray(0, readSync(cached, bytes, 0, length, offset))
          }),
        [Symbol.dispose]() {
          closeSync(cached)
          if (direct !== undefined) closeSync(direct)
        },
      }
    },
  }
}

/** Returns the database that a process has mapped or, if it belongs to another user, the one in its `--datadir`. */
function databasesOf(pid: string): string[] {
  const maps = tryReadText(`/proc/${pid}/maps`)
  if (maps) {
    const path = maps.includes(IN_DATADIR) ? MAPPED_FILE.exec(maps)?.[1] : undefined
    if (path === undefined) return []
    // A process in a container has other mounts.
    return [existsSync(path) ? path : `/proc/${pid}/root${path}`]
  }

  const [program = '', ...args] = (tryReadText(`/proc/${pid}/cmdline`) ?? '').split('\0')
  const datadir = /(?:^|\0)--datadir[=\0]([^\0]+)/.exec(args.join('\0'))?.[1]
  if (datadir === undefined || !isAbsolute(datadir)) return []
  // reth is listed even if its directory is closed to this user, so that the error can say so.
  const path = join(datadir, IN_DATADIR)
  return /reth[^/]*$/.test(program) || existsSync(path) ? [path] : []
}

/** Opens a regular file read-only. A named pipe in its place must not block the thread. */
function openFile(path: string, flags: number): number {
  const file = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK | flags)
  if (fstatSync(file).isFile()) return file
  closeSync(file)
  throw new Error(`${path} is not a regular file`)
}

function explained<T>(access: () => T): T {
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
