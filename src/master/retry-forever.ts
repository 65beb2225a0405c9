/** Retries the steps of a master's startup for as long as its node is unavailable. */
import { createProblemLog } from '#base/io/logger.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { isRefusal, isTransientClientError } from './client/transient-errors.ts'
import type { FollowerDeps, FollowerOptions } from './deps.ts'

/** Cap of the backoff while the node refuses a call that the master needs to start. */
const STARTUP_RETRY_MS_MAX = 10_000

interface RetryParts {
  readonly options: Pick<FollowerOptions, 'heartbeatMs'>
  readonly deps: Pick<FollowerDeps, 'clock' | 'log'>
}

/**
 * Retries `attempt` after transient node errors, without a time limit. The pause grows if the node responds
 * but refuses the call, and stays at `heartbeatMs` if it does not respond. Other errors, such as a chain
 * mismatch or a node that serves no state, are thrown.
 */
export async function retryForever<T>(
  { options, deps }: RetryParts,
  attempt: () => Promise<T>,
  signal: AbortSignal,
): Promise<T> {
  const problem = createProblemLog(deps.log, {
    message: 'cannot start following node; retrying',
    resolved: 'node is ready to be followed',
  })
  const { heartbeatMs } = options
  const backoff = new Backoff({ minMs: heartbeatMs, maxMs: STARTUP_RETRY_MS_MAX })

  for (;;) {
    signal.throwIfAborted()
    try {
      const result = await attempt()
      problem.resolved()
      return result
    } catch (error) {
      if (!isTransientClientError(error) || faultCode(error) === 'master/no-state') throw error

      problem.report({ reason: messageOf(error) })
      await deps.clock.sleep(isRefusal(error) ? backoff.nextMs() : heartbeatMs, signal)
    }
  }
}
