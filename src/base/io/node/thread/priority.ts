/**
 * Sets the scheduling priority of individual threads. Linux keeps a nice value per thread; on other systems
 * nothing changes.
 */
import { readdir, readFile } from 'node:fs/promises'
import { getPriority, setPriority } from 'node:os'

const THREADS = '/proc/self/task'
/** Matches the threads of libuv's pool, which run compression and file I/O. */
export const POOL = /^libuv-worker/
/** Matches V8's helper threads, which optimise code and collect garbage in the background. */
export const V8_HELPERS = /^node-V8Worker/
/**
 * The nice value of background threads, which gives them a tenth of a normal thread's share of a busy CPU. At
 * 19 the share would be 1.5 %, and a long job would never finish.
 */
const BACKGROUND_NICE = 10

/** Lowers the priority of the calling thread. If it is already lower, it stays so, because only root may raise it. */
export function lowerOwnPriority(): void {
  if (process.platform === 'linux') setPriority(Math.max(BACKGROUND_NICE, getPriority()))
}

/**
 * Lowers the priority of the threads whose name matches, so that they yield to others when all CPUs are busy.
 *
 * @param nice from 1 to 19; a thread with a higher value keeps it
 */
export async function lowerPriority(names: RegExp, nice: number): Promise<void> {
  // This `readdir` also starts libuv's pool, so that the pool's threads are listed.
  for (const id of await readdir(THREADS).catch(() => [])) {
    try {
      if (names.test(await readFile(`${THREADS}/${id}/comm`, 'utf8')))
        setPriority(Number(id), Math.max(nice, getPriority(Number(id))))
    } catch {
      // The thread has exited, or a sandbox forbids the call. This only affects latency.
    }
  }
}
