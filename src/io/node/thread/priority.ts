/** Priorities of single threads. Linux keeps a nice value for each thread; other systems are left as they are. */
import { readdir, readFile } from 'node:fs/promises'
import { getPriority, setPriority } from 'node:os'

const THREADS = '/proc/self/task'
/** The name of the threads of Node's pool, which compress and use files. */
export const POOL = /^libuv-worker/
/** The name of V8's helpers, which optimise code and collect garbage beside the program's threads. */
export const V8_HELPERS = /^V8Worker/

/**
 * Lets these threads of the process give way to others when all cores are busy.
 * @param nice from 1 to 19; a thread whose value is higher already keeps it
 */
export async function lowerPriority(names: RegExp, nice: number): Promise<void> {
  // This read also starts the pool.
  for (const id of await readdir(THREADS).catch(() => [])) {
    try {
      if (names.test(await readFile(`${THREADS}/${id}/comm`, 'utf8')))
        setPriority(Number(id), Math.max(nice, getPriority(Number(id))))
    } catch {
      // The thread has ended, or a sandbox forbids the call. Only latency depends on it.
    }
  }
}
