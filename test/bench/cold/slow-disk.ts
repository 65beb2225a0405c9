/** A disk on which each read takes a set time (slow-disk.c). Files are moved to it, and leave a symbolic link. */
import assert from 'node:assert/strict'
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { constants, globSync, mkdirSync, readFileSync, renameSync, symlinkSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { median } from '#test/bench/load.ts'

/** The layout of `struct control`. */
const CONTROL = { reads: 8, bytes: 16, weightedUs: 24, busyUs: 32, length: 40 }
const QUIET_MS = 100

export interface DiskUsage {
  readonly reads: number
  readonly bytes: number
  /** The time with at least one read in flight. */
  readonly busyMs: number
  /** The mean number of reads in flight during that time. */
  readonly inFlight: number
}

export class SlowDisk {
  readonly #backing: string
  readonly #control: string
  readonly #mountPoint: string
  #files = 0

  private constructor(dir: string) {
    this.#backing = join(dir, 'backing')
    this.#control = join(dir, 'control')
    this.#mountPoint = join(dir, 'mount')
  }

  /** Compiles the file system, and mounts it below the new directory `dir` until this process exits. */
  static async mount(dir: string): Promise<SlowDisk> {
    const disk = new SlowDisk(dir)
    for (const path of [dir, disk.#backing, disk.#mountPoint]) mkdirSync(path)
    writeFileSync(disk.#control, new Uint8Array(CONTROL.length))
    const program = join(dir, 'slow-disk')
    const libfuse = execFileSync('pkg-config', ['--cflags', '--libs', 'fuse3'], { encoding: 'utf8' })
    execFileSync('cc', [
      '-o',
      program,
      join(import.meta.dirname, 'slow-disk.c'),
      ...libfuse.trim().split(/\s+/),
    ])
    const child = spawn(program, [disk.#backing, disk.#control, disk.#mountPoint], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    // It must be unmounted before the run's directory is removed.
    process.prependListener('exit', () => spawnSync('fusermount3', ['-uz', disk.#mountPoint]))
    await Promise.race([once(child.stdout, 'data'), once(child, 'exit')])
    assert.equal(child.exitCode, null, 'cannot mount the slow disk: run as root, with access to /dev/fuse')
    child.stdout.destroy()
    child.unref()
    return disk
  }

  /** Moves the files below `dir` that match a pattern, and returns their paths. No process may have them open. */
  adopt(dir: string, pattern: string): string[] {
    const paths = globSync(pattern, { cwd: dir }).map((path) => join(dir, path))
    assert.ok(paths.length > 0, `${dir} has no ${pattern}`)
    for (const path of paths) {
      const name = String(this.#files++)
      renameSync(path, join(this.#backing, name))
      symlinkSync(join(this.#mountPoint, name), path)
    }
    return paths
  }

  /** Waits until nothing reads, and then drops the pages of adopted files from the page cache. */
  async evict(paths: readonly string[]): Promise<void> {
    await this.untilQuiet()
    for (const path of paths) await (await open(path, constants.O_NOATIME)).close()
  }

  /** Waits until no read has begun for a while. */
  async untilQuiet(): Promise<void> {
    let usage: () => DiskUsage
    do {
      usage = this.#startMeter()
      await sleep(QUIET_MS)
    } while (usage().reads > 0)
  }

  /** Delays each read until the result is disposed. `usage` covers the time since this call. */
  slowDown(delayMs: number): Disposable & { usage(): DiskUsage } {
    this.#setDelay(delayMs)
    return { usage: this.#startMeter(), [Symbol.dispose]: () => this.#setDelay(0) }
  }

  #setDelay(ms: number): void {
    writeFileSync(this.#control, BigInt64Array.of(BigInt(Math.round(1_000 * ms))), { flag: 'r+' })
  }

  #startMeter(): () => DiskUsage {
    const before = readFileSync(this.#control)
    return () => {
      const after = readFileSync(this.#control)
      const growth = (at: number): number => Number(after.readBigInt64LE(at) - before.readBigInt64LE(at))
      return {
        reads: growth(CONTROL.reads),
        bytes: growth(CONTROL.bytes),
        busyMs: growth(CONTROL.busyUs) / 1_000,
        inFlight: growth(CONTROL.weightedUs) / growth(CONTROL.busyUs),
      }
    }
  }
}

/**
 * Returns the columns that describe the disk, as medians over the rounds.
 *
 * @throws if a round read nothing, and so was not cold
 */
export function diskColumns(rounds: readonly DiskUsage[]): Record<string, number> {
  assert.ok(
    rounds.every(({ reads }) => reads > 0),
    'a round did not read from the slow disk',
  )
  return {
    reads: median(rounds.map(({ reads }) => reads)),
    in_flight: median(rounds.map(({ inFlight }) => inFlight)),
    read_KiB: median(rounds.map(({ bytes, reads }) => bytes / reads / 1_024)),
  }
}
