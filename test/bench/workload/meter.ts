/** Measures the CPU time, memory and disk reads of whole processes, from /proc. */
import { readdirSync, readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { coarseCpuSeconds } from '#test/bench/pinned-process.ts'

/** The most by which the difference of two coarse readings exceeds the true time. */
const COARSE_ERROR_MS = 20
const IDLE = { windowMs: 20, coreShareMax: 0.15, windows: 2 }
const MEMORY_SAMPLE_MS = 20

/** Returns a function that gives the milliseconds of CPU time that the processes have used since this call. */
export function startCpuMeter(pids: readonly number[]): () => number {
  const starts = pids.map((pid) => ({ pid, threads: threadsMs(pid), seconds: coarseCpuSeconds(pid) }))
  return () => {
    let totalMs = 0
    for (const { pid, threads, seconds } of starts) {
      let liveMs = 0
      for (const [thread, ms] of threadsMs(pid)) liveMs += ms - (threads.get(thread) ?? 0)
      // Only the coarse counter includes threads that have exited.
      totalMs += Math.max(liveMs, 1_000 * (coarseCpuSeconds(pid) - seconds) - COARSE_ERROR_MS)
    }
    return totalMs
  }
}

/** Returns a function that gives the name and the CPU time of the thread that has used the most since this call. */
export function startThreadMeter(pid: number): () => { readonly name: string; readonly ms: number } {
  const starts = threadsMs(pid)
  return () => {
    const used = [...threadsMs(pid)].map(([thread, ms]) => ({ thread, ms: ms - (starts.get(thread) ?? 0) }))
    const { thread, ms } = used.reduce((most, next) => (next.ms > most.ms ? next : most))
    const name = Number(thread) === pid ? 'main' : tryReadText(`/proc/${pid}/task/${thread}/comm`)?.trim()
    return { name: name ?? thread, ms }
  }
}

/** Waits until the processes have finished their background work, such as garbage collection, or for `waitMsMax`. */
export async function untilIdle(pids: readonly number[], waitMsMax = 5_000): Promise<void> {
  const endMs = performance.now() + waitMsMax
  for (let idle = 0; idle < IDLE.windows && performance.now() < endMs;) {
    const usedMs = startCpuMeter(pids)
    await sleep(IDLE.windowMs)
    idle = usedMs() < IDLE.coreShareMax * IDLE.windowMs ? idle + 1 : 0
  }
}

/** Samples the anonymous memory of the processes, which excludes a store's mapped pages, until it is disposed. */
export function watchMemory(pids: readonly number[]): Disposable & { peakMb(): number } {
  let peakKb = 0
  const kbOf = (pid: number): number =>
    Number(/RssAnon:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1])
  const sample = (): void => {
    peakKb = Math.max(
      peakKb,
      pids.reduce((sum, pid) => sum + kbOf(pid), 0),
    )
  }
  sample()
  const timer = setInterval(sample, MEMORY_SAMPLE_MS)
  return { peakMb: () => (peakKb * 1_024) / 1e6, [Symbol.dispose]: () => clearInterval(timer) }
}

/** Returns the bytes that the processes have read from a disk, including those for page faults. */
export function diskReadBytes(pids: readonly number[]): number {
  const bytesOf = (pid: number): number =>
    Number(/^read_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1])
  return pids.reduce((sum, pid) => sum + bytesOf(pid), 0)
}

function threadsMs(pid: number): Map<string, number> {
  const threads = new Map<string, number>()
  for (const thread of readdirSync(`/proc/${pid}/task`)) {
    try {
      threads.set(
        thread,
        Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), 10) / 1e6,
      )
    } catch (error) {
      const hasExited = ['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code ?? '')
      if (!hasExited) throw error
    }
  }
  return threads
}
