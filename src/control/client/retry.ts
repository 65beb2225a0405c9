/** How the clients of both engines try again. */
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Random } from '#io/random.ts'

export interface Patience {
  /** Of a whole call. */
  readonly timeoutMs: number
  /** Of its first attempt. Later ones get more. */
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
 * Pauses grow with the time since the first attempt, so a short election is noticed soon and a long outage costs little.
 * @throws Fault control/unavailable, and a fault of `attempt` that will not pass
 */
export async function retry<T>(
  { timeoutMs, attemptMs }: Patience,
  { clock, random }: RetryParts,
  attempt: (timeoutMs: number) => Promise<T>,
): Promise<T> {
  const begunMs = clock.nowMs()
  let cause: unknown = 'earlier writes took all the time'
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
    `the control store did not finish in time: ${messageOf(cause)}`,
    {},
    { cause },
  )
}

/** The result of `work`, or undefined as soon as the signal is aborted. Also undefined while the store is down. */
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
