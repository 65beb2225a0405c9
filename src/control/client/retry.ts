/** Retry with jittered backoff, shared by the Raft and etcd clients of the control store. */
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Random } from '#io/random.ts'

export interface Patience {
  /** Timeout of the whole call, including retries. */
  readonly timeoutMs: number
  /** Timeout of the first attempt. Later attempts get more time. */
  readonly attemptMs: number
}

export interface RetryParts {
  readonly clock: Clock
  readonly random: Random
}

const PASSING: ReadonlySet<string | undefined> = new Set([
  'net/unreachable',
  'net/timeout',
  'net/lost',
  'control/busy',
  'control/no-leader',
])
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
  { timeoutMs, attemptMs }: Patience,
  { clock, random }: RetryParts,
  attempt: (timeoutMs: number) => Promise<T>,
): Promise<T> {
  const begunMs = clock.nowMs()
  let cause: unknown = 'earlier writes used up the timeout'
  for (let spentMs = 0; spentMs < timeoutMs; spentMs = clock.nowMs() - begunMs) {
    try {
      return await attempt(Math.min(attemptMs + spentMs / 2, timeoutMs - spentMs))
    } catch (thrown) {
      if (!willPass(thrown)) throw thrown
      cause = thrown
    }
    await clock.sleep(Math.min(PAUSE_MIN_MS + spentMs / 8, BACKOFF_MAX_MS) * (1 - random.unit() / 2))
  }
  throw new Fault(
    'control/unavailable',
    `control store request timed out: ${messageOf(cause)}`,
    {},
    { cause },
  )
}

/**
 * Awaits one poll of a watch. Resolves to undefined as soon as the signal is aborted, or if the store is
 * unavailable.
 */
export function whileWatching<T>(work: Promise<T>, signal: AbortSignal): Promise<T | undefined> {
  const { promise, resolve, reject } = Promise.withResolvers<T | undefined>()
  const leave = (): void => resolve(undefined)
  signal.addEventListener('abort', leave)
  work.then(resolve, (thrown: unknown) =>
    faultCode(thrown) === 'control/unavailable' ? leave() : reject(thrown),
  )
  return promise.finally(() => signal.removeEventListener('abort', leave))
}

export function willPass(thrown: unknown): boolean {
  return PASSING.has(faultCode(thrown))
}
