/**
 * Paces the scrub, which reads all stored files to find damage, so that it takes a bounded share of the
 * disk's bandwidth. A *pass* is one complete read of one store or directory.
 */
import { hasFaultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Runtime } from '#service/runtime/runtime.ts'

/**
 * The read rate of the scrub, for all stores of a process together. 4 MB/s is about 1,000 reads of 4 KB pages
 * a second, and a terabyte in three days.
 */
const BYTES_PER_MS = 4_000
/** The pause after a pass is `factor` times the duration of that pass, within these bounds. */
const PAUSE = { factor: 10, minMs: 60_000, maxMs: 86_400_000 }
/**
 * The faults that do not count as a failed pass. Damage is reported by the read that finds it, and a missing
 * store or directory may be created later.
 */
const EXPECTED: readonly FaultCode[] = ['store/damaged', 'store/not-found', 'snapshot/storage']

/** Reads one store or directory, and awaits `pace` with the bytes of each step. */
export type Pass = (pace: (bytes: number) => Promise<void>) => Promise<void>

/**
 * Returns the pause after a pass. It is a multiple of the pass's duration, so that even files which take
 * minutes or hours to read are idle most of the time.
 */
export function pauseAfterPass(tookMs: number): number {
  return Math.min(PAUSE.maxMs, Math.max(PAUSE.minMs, PAUSE.factor * tookMs))
}

/**
 * Repeats each pass until the scope closes. A pass that fails is reported and retried, and does not affect
 * the other passes.
 */
export function repeatPasses(
  passes: readonly Pass[],
  { clock, log, scope }: Pick<Runtime, 'clock' | 'log' | 'scope'>,
): void {
  // All passes share one read rate. After each step, a pass waits until the time that all bytes read so far
  // would have taken at that rate.
  let busyUntilMs = 0
  const pace = (bytes: number): Promise<void> => {
    const nowMs = clock.nowMs()
    busyUntilMs = Math.max(busyUntilMs, nowMs) + bytes / BYTES_PER_MS
    return clock.sleep(busyUntilMs - nowMs, scope.signal)
  }

  /** Returns whether the error of a pass is expected, and logs it if not. */
  const tolerate = (error: unknown): boolean => {
    scope.signal.throwIfAborted()
    const isExpected = hasFaultCode(error, EXPECTED)
    if (!isExpected) log.warn('cannot verify files; retrying', { error: messageOf(error) })
    return isExpected
  }

  const failing = new Set<Pass>()
  for (const pass of passes)
    scope.spawn('scrub', async (signal) => {
      for (;;) {
        const startedMs = clock.nowMs()
        const hasSucceeded = await pass(pace).then(() => true, tolerate)

        if (hasSucceeded) failing.delete(pass)
        else failing.add(pass)
        log.recordJob?.('scrub', failing.size > 0 ? 'failed' : 'succeeded')

        await clock.sleep(hasSucceeded ? pauseAfterPass(clock.nowMs() - startedMs) : PAUSE.minMs, signal)
      }
    })
}
