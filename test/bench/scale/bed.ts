/**
 * The test bed of one size: a temporary directory, a memory cgroup and the processes that use them. All are
 * removed when the bed is disposed, and also when this process exits, as it does on a signal.
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { globSync, mkdtempSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { nextMessage } from '#test/bench/pinned-process.ts'
import { type MemoryCgroup, openMemoryCgroup } from '#test/chaos/memory-cgroup.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import type { Jobs } from './job-process.ts'

const EXIT_POLL_MS = 20
const EXIT_POLLS_MAX = 3_000
/** Unit of `blocks` in the result of stat. */
const BLOCK_BYTES = 512

/** The process under test runs under the memory limit. Those that only supply it do not. */
type Memory = 'limited' | 'unlimited'

export class Bed {
  readonly dir = mkdtempSync(join(tmpdir(), 'drover-scale-'))
  readonly #group: MemoryCgroup
  readonly #kills: (() => unknown)[] = []

  constructor(memoryBytes: number) {
    this.#group = openMemoryCgroup('scale', memoryBytes)
    process.on('exit', this[Symbol.dispose])
  }

  /** Creates a drover process, without starting it. */
  drover(memory: Memory, ...args: readonly string[]): DroverProcess {
    const created = new DroverProcess(...args)
    this.#kills.push(() => created.kill('SIGKILL'))
    return memory === 'limited' ? created.inCgroup(this.#group.procs) : created
  }

  /** Runs a job of job-process.ts in a new process, and returns its result. */
  async job<N extends keyof Jobs>(memory: Memory, name: N, input: Parameters<Jobs[N]>[0]) {
    const enter = memory === 'limited' ? 'echo $$ > "$0"; ' : ''
    const words = [process.execPath, join(import.meta.dirname, 'job-process.ts')]
    const child = spawn('/bin/sh', ['-c', `${enter}exec "$@"`, this.#group.procs, ...words], {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      serialization: 'advanced',
    })
    this.#kills.push(() => child.kill('SIGKILL'))
    child.send({ name, input })
    const [output] = await Promise.all([
      nextMessage<Awaited<ReturnType<Jobs[N]>>>(child),
      once(child, 'exit'),
    ])
    return output
  }

  /** Evicts the files below a directory of the bed from the page cache. No process may have them mapped. */
  evict(name: string): void {
    const script = 'for file; do sync "$file" && dd if="$file" iflag=nocache count=0 status=none; done'
    execFileSync('/bin/sh', ['-c', script, 'evict', ...this.#filesIn(name)])
  }

  /** Returns the disk space that the files below a directory of the bed take. */
  bytesIn(name: string): number {
    return this.#filesIn(name).reduce((sum, file) => sum + BLOCK_BYTES * statSync(file).blocks, 0)
  }

  remove(name: string): void {
    rmSync(join(this.dir, name), { recursive: true, maxRetries: 10 })
  }

  /** It is synchronous, because nothing can be awaited while the process exits. */
  readonly [Symbol.dispose] = (): void => {
    process.off('exit', this[Symbol.dispose])
    for (const kill of this.#kills) kill()
    try {
      this.#removeGroup()
    } finally {
      this.remove('.')
    }
  }

  #removeGroup(): void {
    for (let polls = 0; ; polls++) {
      try {
        return this.#group.remove()
      } catch (error) {
        // A killed process stays in its cgroup until it has exited.
        if ((error as NodeJS.ErrnoException).code !== 'EBUSY' || polls === EXIT_POLLS_MAX) throw error
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, EXIT_POLL_MS)
      }
    }
  }

  #filesIn(name: string): string[] {
    return globSync('**', { cwd: join(this.dir, name), withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => join(entry.parentPath, entry.name))
  }
}
