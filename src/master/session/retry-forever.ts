/** Retries the steps of a master's startup for as long as its node is unavailable. */
import { createProblemLog } from '#base/io/logger.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import { isRefusal, type Session } from './session.ts'

/** Cap of the backoff while the node refuses a call that the master needs to start. */
const STARTUP_RETRY_MS_MAX = 10_000

/**
 * Retries `attempt` after transient node errors, without a time limit, and backs off after a refusal. Other
 * errors, such as a chain mismatch or a node that serves no state, are thrown.
 */
export async function retryForever<T>(
  session: Session,
  attempt: () => Promise<T>,
  signal: AbortSignal,
): Promise<T> {
  const problem = createProblemLog(session.deps.log, {
    message: 'cannot start following node; retrying',
    resolved: 'node is ready to be followed',
  })
  const { heartbeatMs } = session.options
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
      await session.deps.clock.sleep(isRefusal(error) ? backoff.nextMs() : heartbeatMs, signal)
    }
  }
}
