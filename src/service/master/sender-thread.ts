/**
 * The thread that recovers the senders of a block's transactions, while a master's executor thread executes
 * that block. It writes them to shared memory, and the executor recovers only those that are not there yet.
 */
import { availableParallelism } from 'node:os'
import type { SenderMethods } from '#service/master/workers/senders.ts'
import type { Scope } from '#base/lib/scope.ts'
import { ThreadPool } from '#service/runtime/threads/thread-pool.ts'
import type { Logger } from '#base/io/logger.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { SendersRequest } from '#master/execute/shared-senders.ts'

const entry = new URL('./workers/senders.ts', import.meta.url)
/**
 * The fewest transactions for which the thread is used. For a smaller block, waking it takes about as long as
 * it saves.
 */
const TRANSACTIONS_MIN = 32
/**
 * The most blocks that may be queued at the thread. With that backlog, it would reach another block too late
 * to help.
 */
const QUEUED_MAX = 2
/**
 * The size of the thread's young generation. V8's default is several times larger, and is not needed because
 * no object outlives its transaction.
 */
const YOUNG_MB = 16

/**
 * Creates the executor's `recoverAhead`, which hands a block to the thread. The thread starts on first use.
 * If it fails, it is not replaced, because the executor can recover all senders itself.
 */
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
    // Ignore the error for a malformed block, because the executor decodes the same block and reports it.
    if (thread.openCalls < QUEUED_MAX) thread.request('recoverShared', request).catch(() => {})
  }
}
