/**
 * The child side of a worker thread (see worker.ts): runs the thread's code in a scope, reports its startup
 * or failure to the parent, and stops on request.
 */
import { parentPort } from 'node:worker_threads'
import { assert } from '#base/lib/assert.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { collectAfterLoading } from '#base/io/node/memory/memory.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { ownRelease } from '#service/runtime/release.ts'
import type { ThreadMessage, ThreadCommand } from './worker.ts'

/** What `runThread` provides to a thread's entry file. */
export interface ThreadContext {
  readonly scope: Scope
  /** Sets the handler for all commands except `stop`. Commands that arrived earlier are replayed to it. */
  onCommand(handler: (command: ThreadCommand) => void): void
  /** Stops the thread gracefully, like a `stop` from the parent. */
  stop(): void
}

/**
 * Calls `start`, and keeps the thread running until it is stopped or its scope fails. Errors are sent to the
 * parent, not thrown.
 */
export async function runThread(
  name: string,
  start: (context: ThreadContext) => Promise<void>,
): Promise<void> {
  const parent = parentPort
  assert(parent !== null, 'runThread must be called in a worker thread')
  const scope = openScope(name)
  const post = (message: ThreadMessage): void => parent.postMessage(message)

  // Buffer the commands until the thread's code sets a handler.
  const stopRequested = Promise.withResolvers<void>()
  const buffered: ThreadCommand[] = []
  let handler = (command: ThreadCommand): void => void buffered.push(command)
  parent.on('message', (command: ThreadCommand) => {
    if (command.kind === 'stop') stopRequested.resolve()
    else handler(command)
  })

  try {
    assertRelease(process.argv[3]) // `openThread` passes the release of the process
    await start({
      scope,
      stop: () => stopRequested.resolve(),
      onCommand(next) {
        handler = next
        for (const command of buffered) next(command)
      },
    })
    collectAfterLoading()
    post({ kind: 'started' })

    await Promise.race([stopRequested.promise, scope.failed])
    await scope.close()
  } catch (error) {
    post(describeFailure(error, scope.failedTask()))
    await scope.close().catch(() => {})
  } finally {
    parent.close()
  }
}

/** Builds the message that reports a failure to the parent. An error that is not a Fault keeps its stack trace. */
function describeFailure(error: unknown, task: string | undefined): ThreadMessage {
  const isBug = error instanceof Error && !(error instanceof Fault)
  const reason = isBug ? (error.stack ?? error.message) : messageOf(error)
  const message = task === undefined ? reason : `${task}: ${reason}`
  if (!(error instanceof Fault)) return { kind: 'failed', message }
  return { kind: 'failed', message, code: error.code, detail: error.detail }
}

/**
 * Checks that this thread loaded the same release as its process. Threads share memory and a store, whose
 * layouts may change between releases.
 *
 * @throws Fault thread/release-mismatch
 */
export function assertRelease(running: string | undefined): void {
  const installed = ownRelease()
  if (installed === running) return

  const message = `release ${installed} was installed over the files of this running process (${running}): restart it`
  throw new Fault('thread/release-mismatch', message)
}
