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
/** A search blocks the thread for milliseconds, and never finds the process of another user. */
const SEARCH_EVERY_MS = 300_000
const LOCAL = /^(localhost|127(\.\d{1,3}){3}|\[::1\])$/

/**
 * Returns the PID of the local process that listens on `url`, or undefined if none is found.
 *
 * @param url `ipc:PATH`, or a WebSocket or HTTP URL
 */
export function findListenerPid(url: string): number | undefined {
  const inodes = url.startsWith('ipc:') ? socketsAt(resolve(url.slice('ipc:'.length))) : portsAt(url)
  return inodes.size === 0 ? undefined : findSocketOwner(inodes)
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

function socketsAt(path: string): ReadonlySet<string> {
  const rows = rowsOf('/proc/net/unix').filter((row) => row[7] === path)
  return new Set(rows.flatMap((row) => row[6] ?? []))
}

function portsAt(url: string): ReadonlySet<string> {
  const { hostname, port, protocol } = new URL(url)
  if (!LOCAL.test(hostname)) return new Set()
  const number = Number(port) || (/^(https|wss):/.test(protocol) ? 443 : 80)
  const end = `:${number.toString(16).toUpperCase().padStart(4, '0')}`
  const rows = [...rowsOf('/proc/net/tcp'), ...rowsOf('/proc/net/tcp6')]
  return new Set(
    rows
      .filter((row) => row[1]?.endsWith(end) === true && row[3] === TCP_LISTEN)
      .flatMap((row) => row[9] ?? []),
  )
}

function rowsOf(file: string): readonly (readonly string[])[] {
  return (tryReadText(file) ?? '').split('\n').map((line) => line.trim().split(/\s+/))
}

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
