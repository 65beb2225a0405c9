/** Decides when a scrub reads, so that it takes a bounded share of the disk. */
import { hasFaultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Runtime } from '#service/runtime/runtime.ts'

/** For all stores of a process together, 4 MB/s: about 1,000 reads a second, and a terabyte in three days. */
const BYTES_PER_MS = 4_000
const PAUSE = { factor: 10, minMs: 60_000, maxMs: 86_400_000 }
/** Damage is reported where it is found, and a store or directory may appear later. */
const EXPECTED: readonly FaultCode[] = ['store/damaged', 'store/not-found', 'snapshot/storage']

/** Reads one store or directory, and awaits `pace` with the bytes of each step. */
export type Pass = (pace: (bytes: number) => Promise<void>) => Promise<void>

/** Returns the pause after a pass: a multiple of its duration, so that medium files are not read all the time. */
export function pauseAfterPass(tookMs: number): number {
  return Math.min(PAUSE.maxMs, Math.max(PAUSE.minMs, PAUSE.factor * tookMs))
}

/** Repeats each pass until the scope closes. One that fails is reported and retried, and does not affect the others. */
export function repeatPasses(
  passes: readonly Pass[],
  { clock, log, scope }: Pick<Runtime, 'clock' | 'log' | 'scope'>,
): void {
  const failing = new Set<Pass>()
  let busyUntilMs = 0
  const pace = (bytes: number): Promise<void> => {
    const nowMs = clock.nowMs()
    busyUntilMs = Math.max(busyUntilMs, nowMs) + bytes / BYTES_PER_MS
    return clock.sleep(busyUntilMs - nowMs, scope.signal)
  }
  const tolerate = (error: unknown): boolean => {
    scope.signal.throwIfAborted()
    const isExpected = hasFaultCode(error, EXPECTED)
    if (!isExpected) log.warn('cannot verify files; retrying', { error: messageOf(error) })
    return isExpected
  }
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
