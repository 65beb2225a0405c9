/**
 * Structured concurrency: every task belongs to a Scope. Closing a scope aborts its signal, runs its cleanups
 * in reverse order and waits for every task. The first task that fails aborts the rest, and both `failed` and
 * `close` reject with its error.
 */
import { Fault } from './fault.ts'

export interface Scope extends AsyncDisposable {
  readonly signal: AbortSignal
  /** Starts a task, which must end when the signal is aborted. If it fails, the scope fails. */
  spawn(name: string, task: (signal: AbortSignal) => Promise<void>): void
  /**
   * Registers a cleanup for `close`; cleanups run in reverse order. If the scope is already closing or
   * closed, as after an interrupted startup, the cleanup runs immediately.
   */
  defer(cleanup: () => void | Promise<void>): void
  /** Rejects with the first failure; resolves when the scope is closed without one. */
  readonly failed: Promise<void>
  /**
   * Name of the first task that failed. Undefined if nothing failed, or if the failure came from a cleanup.
   */
  failedTask(): string | undefined
  /**
   * Closes the scope.
   *
   * @throws the first failure of a task or cleanup
   */
  close(): Promise<void>
}

/**
 * Opens a new Scope.
 *
 * @param name appears in the `scope/closed` Fault with which `close` aborts the signal
 */
export function openScope(name: string): Scope {
  const controller = new AbortController()
  const tasks = new Set<Promise<void>>()
  const cleanups: (() => void | Promise<void>)[] = []
  let failure: { readonly error: unknown; readonly task: string | undefined } | undefined
  let closing: Promise<void> | undefined

  const outcome = Promise.withResolvers<void>()
  // Keep an unobserved `failed` from being an unhandled rejection, because `close` reports the failure too.
  outcome.promise.catch(() => {})

  const fail = (error: unknown, task?: string): void => {
    if (failure !== undefined) return
    failure = { error, task }
    controller.abort(error)
    outcome.reject(error)
  }

  const closeOnce = async (): Promise<void> => {
    controller.abort(new Fault('scope/closed', `${name} is closed`))

    for (const cleanup of cleanups.reverse()) {
      try {
        await cleanup()
      } catch (error) {
        fail(error)
      }
    }

    while (tasks.size > 0) await Promise.all(tasks)
    if (failure !== undefined) throw failure.error
    outcome.resolve()
  }

  return {
    signal: controller.signal,
    failed: outcome.promise,
    failedTask: () => failure?.task,
    spawn(taskName, run) {
      const task = Promise.resolve()
        .then(() => run(controller.signal))
        .catch((error: unknown) => {
          // Ignore an error after the abort, because that is how most tasks end.
          if (!controller.signal.aborted) fail(error, taskName)
        })
        .finally(() => tasks.delete(task))
      tasks.add(task)
    },
    defer(cleanup) {
      if (closing === undefined) cleanups.push(cleanup)
      else this.spawn('late cleanup', async () => cleanup())
    },
    close() {
      closing ??= closeOnce()
      return closing
    },
    async [Symbol.asyncDispose]() {
      await this.close()
    },
  }
}
