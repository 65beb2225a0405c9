/** The timeout of a traced transaction. As in geth, each transaction has its own. The whole call has one too. */
import type { Pace } from '#lib/pace.ts'
import { durationMs } from '#rpc/decode/trace-config.ts'
import { failed } from '#rpc/errors.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { type AnswerContext, TimeOver } from '#replica/rpc/view/answer-context.ts'

const CALL_TIME_OVER =
  'execution timeout: the whole call took longer than this server allows (--rpc-evm-timeout), whatever its own timeout. Trace fewer blocks or transactions at once'

export interface Deadline {
  /** Asked while code runs. @throws RpcFailure `execution timeout`, and what the context's pace throws */
  readonly pace: Pace
  /** Before each transaction. @param timeout a Go duration @throws RpcFailure */
  start(timeout?: string): void
}

export function createDeadline({ nowMs, pace }: Pick<AnswerContext, 'nowMs' | 'pace'>): Deadline {
  let endsMs = Number.POSITIVE_INFINITY
  return {
    pace() {
      if (nowMs() > endsMs) throw failed('server', 'execution timeout')
      try {
        pace()
      } catch (thrown) {
        throw thrown instanceof TimeOver ? failed('server', CALL_TIME_OVER) : thrown
      }
    },
    start(timeout) {
      endsMs = nowMs() + (timeout === undefined ? replicaRpcLimits.traceTimeoutMs.value : durationMs(timeout))
    },
  }
}
