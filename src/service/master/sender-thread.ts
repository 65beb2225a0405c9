/** The thread that recovers the senders of transactions ahead of a master's executor. */
import { availableParallelism } from 'node:os'
import type { SenderMethods } from '#service/master/workers/senders.ts'
import type { Scope } from '#base/lib/scope.ts'
import { ThreadPool } from '#service/runtime/threads/thread-pool.ts'
import type { Logger } from '#base/io/logger.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { SendersRequest } from '#master/execute/shared-senders.ts'

const entry = new URL('./workers/senders.ts', import.meta.url)
/** For fewer transactions, waking a thread takes about as long as it saves. */
const TRANSACTIONS_MIN = 32
/** A thread with this many unfinished blocks cannot help. */
const QUEUED_MAX = 2
/** Its garbage dies with each transaction. V8 would use several times as much. */
const YOUNG_MB = 16

/** Creates the executor's `recoverAhead`. Its thread starts on first use, and only saves time, so it is not replaced. */
export function createSenderThread(log: Logger, scope: Scope): (request: SendersRequest) => void {
  let isUseful = availableParallelism() > 1
  const pool = new ThreadPool<SenderMethods>({
    name: 'senders',
    entry,
    size: 1,
    resourceLimits: { maxYoungGenerationSizeMb: YOUNG_MB },
    onFailure(_, error) {
      isUseful = false
      log.warn('sender recovery thread failed; blocks may take longer', { reason: messageOf(error) })
    },
  })
  scope.defer(() => pool.stop())
  return (request) => {
    if (!isUseful || request.count < TRANSACTIONS_MIN || scope.signal.aborted) return
    const thread = pool.at(0)
    // The executor meets the same malformed block, and reports it.
    if (thread.openCalls < QUEUED_MAX) thread.request('recoverShared', request).catch(() => {})
  }
}
