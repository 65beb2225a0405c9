/**
 * Finds the local process that listens on an address. Linux exposes this in /proc to the same user and to
 * root.
 */
import { readdirSync, readlinkSync } from 'node:fs'
import { resolve } from 'node:path'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { processUsage } from './usage.ts'

/** State of a listening socket in /proc/net/tcp. */
const TCP_LISTEN = '0A'
/**
 * The minimum interval between searches. It is long, because a search blocks the thread for milliseconds, and
 * fails every time if the process belongs to another user.
 */
const SEARCH_EVERY_MS = 300_000
const LOCAL = /^(localhost|127(\.\d{1,3}){3}|\[::1\])$/
/** `0.0.0.0` and `::`, `::1`, and `::ffff:`, as /proc prints them. */
const WILDCARDS = ['0'.repeat(8), '0'.repeat(32)]
const LOOPBACK_V6 = '01000000'.padStart(32, '0')
const MAPPED_V4_PREFIX = 'FFFF0000'.padStart(24, '0')
/** Column indexes in /proc/net/unix. */
const UNIX_COLUMNS = { inode: 6, path: 7 }
/** Column indexes in /proc/net/tcp and /proc/net/tcp6. */
const TCP_COLUMNS = { localAddress: 1, state: 3, inode: 9 }

/**
 * Returns the PID of the local process that listens on `url`, or undefined if none is found.
 *
 * @param url `ipc:PATH`, or a WebSocket or HTTP URL
 */
export function findListenerPid(url: string): number | undefined {
  const inodes = url.startsWith('ipc:') ? unixInodesAt(resolve(url.slice('ipc:'.length))) : tcpInodesAt(url)
  return inodes.size === 0 ? undefined : findSocketOwner(inodes)
}

/** Returns the name of a process's program, as `ps` shows it. */
export function processName(pid: number): string {
  return tryReadText(`/proc/${pid}/comm`)?.trim() ?? `process ${pid}`
}

/** Returns whether a process has locked one of its open files. */
export function holdsFileLock(pid: number): boolean {
  const dir = `/proc/${pid}/fdinfo`
  return tryReadDir(dir).some((fd) => /^lock:/m.test(tryReadText(`${dir}/${fd}`) ?? ''))
}

/** Creates a function that samples the CPU and memory usage of the local process that listens on `url`, if any. */
export function createUsageReader(url: string): () => ReturnType<typeof processUsage> {
  let pid: number | undefined
  let searchedMs = -Infinity
  return () => {
    if (pid === undefined && performance.now() - searchedMs > SEARCH_EVERY_MS) {
      searchedMs = performance.now()
      pid = findListenerPid(url)
    }

    const usage = pid === undefined ? undefined : processUsage(pid)
    if (usage === undefined) pid = undefined
    return usage
  }
}

/** Returns the inodes of the Unix sockets at `path`. */
function unixInodesAt(path: string): ReadonlySet<string> {
  const rows = rowsOf('/proc/net/unix').filter((row) => row[UNIX_COLUMNS.path] === path)
  return new Set(rows.flatMap((row) => row[UNIX_COLUMNS.inode] ?? []))
}

/** Returns the inodes of the TCP sockets that listen at `url`, or none if its host is not local. */
function tcpInodesAt(url: string): ReadonlySet<string> {
  const { hostname, port, protocol } = new URL(url)
  if (!LOCAL.test(hostname)) return new Set()

  const portNumber = Number(port) || (/^(https|wss):/.test(protocol) ? 443 : 80)
  const portSuffix = `:${portNumber.toString(16).toUpperCase().padStart(4, '0')}`

  const rows = [...rowsOf('/proc/net/tcp'), ...rowsOf('/proc/net/tcp6')]
  const addresses = new Set([...procAddressesOf(hostname), ...WILDCARDS].map((host) => host + portSuffix))
  const listening = rows.filter(
    (row) => addresses.has(row[TCP_COLUMNS.localAddress] ?? '') && row[TCP_COLUMNS.state] === TCP_LISTEN,
  )
  return new Set(listening.flatMap((row) => row[TCP_COLUMNS.inode] ?? []))
}

/** Returns the addresses of a local host as /proc prints them: in hex, as little-endian words. */
function procAddressesOf(hostname: string): string[] {
  if (hostname === '[::1]') return [LOOPBACK_V6]
  if (hostname === 'localhost') return [...procAddressesOf('127.0.0.1'), LOOPBACK_V6]

  const v4 = Buffer.from(hostname.split('.').map(Number).toReversed()).toString('hex').toUpperCase()
  return [v4, MAPPED_V4_PREFIX + v4]
}

function rowsOf(file: string): readonly (readonly string[])[] {
  return (tryReadText(file) ?? '').split('\n').map((line) => line.trim().split(/\s+/))
}

/** Returns the PID of a process that has one of the sockets open, or undefined if none is visible. */
function findSocketOwner(inodes: ReadonlySet<string>): number | undefined {
  const names = [...inodes].map((inode) => `socket:[${inode}]`)
  return tryReadDir('/proc')
    .filter((name) => /^\d+$/.test(name))
    .map(Number)
    .find((pid) =>
      tryReadDir(`/proc/${pid}/fd`).some((fd) => names.includes(linkOf(`/proc/${pid}/fd/${fd}`))),
    )
}

/** Lists a directory. The result is empty if the process has exited or belongs to another user. */
function tryReadDir(dir: string): readonly string[] {
  try {
    return readdirSync(dir)
  } catch {
    return []
  }
}

function linkOf(path: string): string {
  try {
    return readlinkSync(path)
  } catch {
    return ''
  }
}
