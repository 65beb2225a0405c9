/** Measures the resource usage of a process: CPU time, memory and disk space. */
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { numericFields, tryReadText } from '#base/io/node/memory/cgroup.ts'

export interface ProcessUsage {
  /** CPU time of all threads since the process started. */
  readonly cpuSeconds: number
  /** Resident memory without file pages, which the OS can reclaim. */
  readonly memoryBytes: number
}

/** Linux reports CPU time in ticks of 10 ms. */
const TICKS_PER_SECOND = 100
/** Field indexes in /proc/PID/stat, counted from after the program name. */
const USER_TICKS = 11
const SYSTEM_TICKS = 12
/** The unit of `blocks` in the result of stat. */
const BLOCK_BYTES = 512

/** Returns the usage of this process. Works on every platform. */
export function ownUsage(): ProcessUsage {
  const { user, system } = process.cpuUsage()
  const memoryBytes = memoryOf('self') ?? process.memoryUsage.rss()
  return { cpuSeconds: (user + system) / 1_000_000, memoryBytes }
}

/** Returns the usage of another process, or undefined if it has exited or the system has no /proc. */
export function processUsage(pid: number): ProcessUsage | undefined {
  const statLine = tryReadText(`/proc/${pid}/stat`)
  const memoryBytes = memoryOf(pid)
  if (statLine === undefined || memoryBytes === undefined) return undefined

  // Skip past the last parenthesis, because the program's name may itself contain spaces and parentheses.
  const columns = statLine.slice(statLine.lastIndexOf(')') + 2).split(' ')
  const ticks = Number(columns[USER_TICKS]) + Number(columns[SYSTEM_TICKS])
  return { cpuSeconds: ticks / TICKS_PER_SECOND, memoryBytes }
}

/** Returns this process's limit on open files and sockets, or Infinity if the system does not report it. */
export function openFilesMax(): number {
  return Number(/^Max open files +(\d+)/m.exec(tryReadText('/proc/self/limits') ?? '')?.[1] ?? Infinity)
}

function memoryOf(pid: number | 'self'): number | undefined {
  const kilobytes = numericFields(tryReadText(`/proc/${pid}/status`))
  const bytes = (kilobytes('RssAnon') + kilobytes('RssShmem')) * 1_024
  return bytes === 0 ? undefined : bytes
}

/**
 * Returns the disk space that the files under a directory occupy. Holes in sparse files, and files that are
 * removed meanwhile, count as zero.
 */
export async function directoryBytes(dir: string): Promise<number> {
  const names = await readdir(dir, { recursive: true }).catch(() => [])
  let sum = 0
  for (const name of names) {
    const found = await stat(join(dir, name)).catch(() => undefined)
    if (found?.isFile() === true) sum += found.blocks * BLOCK_BYTES
  }
  return sum
}
