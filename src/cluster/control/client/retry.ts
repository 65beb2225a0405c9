/** Retry with jittered backoff, shared by the Raft and etcd clients of the control store. */
import { Fault, faultCode, hasFaultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Random } from '#base/io/random.ts'

export interface RetryTimeouts {
  /** Timeout of the whole call, including retries. */
  readonly timeoutMs: number
  /** Timeout of the first attempt. Later attempts get more time. */
  readonly attemptMs: number
}

export interface RetryDeps {
  readonly clock: Clock
  readonly random: Random
}

const TRANSIENT_CODES: readonly FaultCode[] = [
  'net/unreachable',
  'net/timeout',
  'net/lost',
  'control/busy',
  'control/no-leader',
]
const PAUSE_MIN_MS = 4
/** Cap of the retry backoff, which is about an eighth of the time since the first attempt. */
const BACKOFF_MAX_MS = 1_000

/**
 * Runs `attempt` until it succeeds or the call times out. The backoff grows with the elapsed time, so the end
 * of a short election is noticed quickly and a long outage costs little.
 *
 * @throws Fault control/unavailable on timeout, or any non-transient Fault of `attempt`
 */
export async function retry<T>(
  { timeoutMs, attemptMs }: RetryTimeouts,
  { clock, random }: RetryDeps,
  attempt: (timeoutMs: number) => Promise<T>,
): Promise<T> {
  const startMs = clock.nowMs()
  // This cause is reported if no attempt is made, as for a write whose time ran out while it waited for earlier ones.
  let cause: unknown = 'earlier writes used up the timeout'

  for (let elapsedMs = 0; elapsedMs < timeoutMs; elapsedMs = clock.nowMs() - startMs) {
    try {
      return await attempt(Math.min(attemptMs + elapsedMs / 2, timeoutMs - elapsedMs))
    } catch (error) {
      if (!isTransient(error)) throw error
      cause = error
    }

    await clock.sleep(Math.min(PAUSE_MIN_MS + elapsedMs / 8, BACKOFF_MAX_MS) * (1 - random.unit() / 2))
  }

  throw new Fault(
    'control/unavailable',
    `control store request timed out: ${messageOf(cause)}`,
    {},
    { cause },
  )
}

/**
 * Awaits `work`, a long poll for changes in the store. Resolves to undefined as soon as the signal is
 * aborted, or if the store is unavailable.
 */
export function awaitPoll<T>(work: Promise<T>, signal: AbortSignal): Promise<T | undefined> {
  const { promise, resolve, reject } = Promise.withResolvers<T | undefined>()
  const giveUp = (): void => resolve(undefined)

  signal.addEventListener('abort', giveUp)
  work.then(resolve, (error: unknown) => {
    if (faultCode(error) === 'control/unavailable') giveUp()
    else reject(error)
  })
  return promise.finally(() => signal.removeEventListener('abort', giveUp))
}

export function isTransient(error: unknown): boolean {
  return hasFaultCode(error, TRANSIENT_CODES)
}
