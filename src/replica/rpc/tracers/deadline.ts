/**
 * Enforces trace timeouts. As in geth, each traced transaction has a timeout of its own. The timeout of the
 * whole JSON-RPC call applies too.
 */
import type { Pace } from '#base/lib/pace.ts'
import { durationMs } from '#ethereum/rpc/decode/trace-config.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { type RpcContext, DeadlineExceeded } from '#replica/rpc/view/rpc-context.ts'

const CALL_TIMEOUT_MESSAGE =
  'execution timeout: the call exceeded --request-timeout, or --rpc-evm-timeout while other calls were waiting. Trace fewer blocks or transactions at once'

export interface Deadline {
  /**
   * Called periodically during execution.
   *
   * @throws RpcFailure `execution timeout`, and whatever `context.pace` throws
   */
  readonly pace: Pace
  /**
   * Starts the timeout of the next transaction.
   *
   * @param timeout a Go duration
   * @throws RpcFailure if the duration is invalid
   */
  start(timeout?: string): void
}

export function createDeadline({ nowMs, pace }: Pick<RpcContext, 'nowMs' | 'pace'>): Deadline {
  let endsMs = Number.POSITIVE_INFINITY
  return {
    pace() {
      if (nowMs() > endsMs) throw failed('server', 'execution timeout')
      try {
        pace()
      } catch (error) {
        throw error instanceof DeadlineExceeded ? failed('server', CALL_TIMEOUT_MESSAGE) : error
      }
    },
    start(timeout) {
      endsMs = nowMs() + (timeout === undefined ? rpcLimits.traceTimeoutMs.value : durationMs(timeout))
    },
  }
}
