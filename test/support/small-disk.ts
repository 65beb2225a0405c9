/** Mounts small file systems that a test can fill and empty again. */
import { spawnSync } from 'node:child_process'
import { closeSync, mkdirSync, mkdtempSync, openSync, rmSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'

export interface SmallDisk {
  /** Fills the file system until `leftBytes` are free, by default none. */
  fill(leftBytes?: number): void
  empty(): void
  unmount(): void
}

const STEP_BYTES = 4_096

export function mountSmallDisk(dir: string, megabytes: number): SmallDisk {
  mkdirSync(dir, { recursive: true })
  run('mount', '-t', 'tmpfs', '-o', `size=${megabytes}m`, 'tmpfs', dir)
  const filler = join(dir, 'filler')
  return {
    fill(leftBytes = -1) {
      const file = openSync(filler, 'a')
      const step = new Uint8Array(STEP_BYTES)
      try {
        while (freeDiskBytes(dir) > leftBytes && writeSync(file, step) > 0);
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error
      } finally {
        closeSync(file)
      }
    },
    empty: () => rmSync(filler, { force: true }),
    unmount: () => run('umount', dir),
  }
}

/** Returns why this machine cannot mount a small file system, or undefined if it can. */
export function smallDisksMissing(): string | undefined {
  const dir = mkdtempSync(join(tmpdir(), 'drover-mount-'))
  try {
    mountSmallDisk(dir, 1).unmount()
    return undefined
  } catch (error) {
    return `cannot mount a small file system (${(error as Error).message.trim()})`
  } finally {
    rmSync(dir, { recursive: true, force: true })
  }
}

/**
 * Limits the size of files that a process can write. Undefined removes the limit.
 * @throws if `prlimit` is missing
 */
export function limitFileSize(pid: number, bytes: number | undefined): void {
  // Set only the soft limit, because raising the hard limit again requires root.
  run('prlimit', '--pid', String(pid), `--fsize=${bytes ?? 'unlimited'}:unlimited`)
}

function run(command: string, ...args: readonly string[]): void {
  const { status, stderr, error } = spawnSync(command, args, { encoding: 'utf8' })
  if (status !== 0) throw new Error(`${command}: ${error?.message ?? stderr}`)
}
