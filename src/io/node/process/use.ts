/** What a process takes of this machine: processor time, memory, and bytes on the disk. */
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { fields, text } from '#io/node/memory/cgroup.ts'

export interface ProcessUse {
  /** Of all its threads, since its start. */
  readonly cpuSeconds: number
  /** Without pages of files, which the system takes back when it needs them. */
  readonly memoryBytes: number
}

/** Linux tells processor time in ticks of 10 ms. */
const TICKS_PER_SECOND = 100
/** In /proc/PID/stat behind the name of the program. */
const USER_TICKS = 11
const SYSTEM_TICKS = 12

/** Of this process, on every platform. */
export function ownUse(): ProcessUse {
  const { user, system } = process.cpuUsage()
  const memoryBytes = memoryOf('self') ?? process.memoryUsage.rss()
  return { cpuSeconds: (user + system) / 1_000_000, memoryBytes }
}

/** Of another process; undefined where it has ended, or where the system does not tell. */
export function useOf(pid: number): ProcessUse | undefined {
  const told = text(`/proc/${pid}/stat`)
  const memoryBytes = memoryOf(pid)
  if (told === undefined || memoryBytes === undefined) return undefined
  // The name may have spaces and parentheses of its own.
  const words = told.slice(told.lastIndexOf(')') + 2).split(' ')
  const ticks = Number(words[USER_TICKS]) + Number(words[SYSTEM_TICKS])
  return { cpuSeconds: ticks / TICKS_PER_SECOND, memoryBytes }
}

/** Files and sockets that this process may have open. Infinity where the system does not tell. */
export function openFilesMax(): number {
  return Number(/^Max open files +(\d+)/m.exec(text('/proc/self/limits') ?? '')?.[1] ?? Infinity)
}

function memoryOf(pid: number | 'self'): number | undefined {
  const kilobytes = fields(text(`/proc/${pid}/status`))
  const bytes = (kilobytes('RssAnon') + kilobytes('RssShmem')) * 1_024
  return bytes === 0 ? undefined : bytes
}

/** Bytes that the files of a folder take on the disk. Holes take none. A file that is removed meanwhile counts as none. */
export async function folderBytes(folder: string): Promise<number> {
  const names = await readdir(folder, { recursive: true }).catch(() => [])
  let sum = 0
  for (const name of names) {
    const found = await stat(join(folder, name)).catch(() => undefined)
    if (found?.isFile() === true) sum += found.blocks * BLOCK_BYTES
  }
  return sum
}
const BLOCK_BYTES = 512
