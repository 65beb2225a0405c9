/**
 * The child side of a worker thread (see worker.ts): runs the thread's code in a scope, reports its startup
 * or failure to the parent, and stops on request.
 */
import { parentPort } from 'node:worker_threads'
import { assert } from '#lib/assert.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { collectAfterLoading } from '#io/node/memory/memory.ts'
import { openScope, type Scope } from '#lib/scope.ts'
import { ownRelease } from './release.ts'
import type { ThreadNews, ThreadOrder, ThreadSays } from './worker.ts'

/** What `runThread` provides to a thread's entry file. */
export interface ThreadLife {
  readonly scope: Scope
  /** Sets the handler for all commands except `stop`. Commands that arrived earlier are replayed to it. */
  onOrder(take: (order: ThreadOrder) => void): void
  /** Sends an event to the parent thread. */
  say(kind: ThreadSays): void
  /** Stops the thread gracefully, like a `stop` from the parent. */
  end(): void
}

/**
 * Calls `start`, and keeps the thread running until it is stopped or its scope fails. Errors are sent to the
 * parent, not thrown.
 */
export async function runThread(name: string, start: (life: ThreadLife) => Promise<void>): Promise<void> {
  const parent = parentPort
  assert(parent !== null, 'runThread must be called in a worker thread')
  const scope = openScope(name)
  const told = Promise.withResolvers<void>()
  const early: ThreadOrder[] = []
  let take = (order: ThreadOrder): void => void early.push(order)
  parent.on('message', (order: ThreadOrder) => (order.kind === 'stop' ? told.resolve() : take(order)))
  const tell = (news: ThreadNews): void => parent.postMessage(news)
  try {
    assertRelease(process.argv[3])
    await start({
      scope,
      say: (kind) => tell({ kind }),
      end: () => told.resolve(),
      onOrder(next) {
        take = next
        for (const order of early) next(order)
      },
    })
    collectAfterLoading()
    tell({ kind: 'started' })
    await Promise.race([told.promise, scope.failed])
    await scope.close()
  } catch (error) {
    const code = faultCode(error)
    const why =
      code === undefined && error instanceof Error ? (error.stack ?? error.message) : messageOf(error)
    const task = scope.failedTask()
    const message = task === undefined ? why : `${task}: ${why}`
    tell({ kind: 'failed', message, ...(code === undefined ? {} : { code }) })
    await scope.close().catch(() => {})
  } finally {
    parent.close()
  }
}

/**
 * Checks that this thread loaded the same release as its process. Threads share memory and a store, whose
 * layouts may change between releases.
 *
 * @throws Fault thread/release-mismatch
 */
function assertRelease(running: string | undefined): void {
  const installed = ownRelease()
  if (installed === running) return
  const message = `release ${installed} was installed over the files of this running process (${running}): restart it`
  throw new Fault('thread/release-mismatch', message)
}
