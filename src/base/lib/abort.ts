/** Helpers for combining and awaiting abort signals. */

/**
 * Returns a signal that aborts as soon as one of `signals` does, with the same reason. The caller must abort
 * one of them eventually, or the listeners leak.
 *
 * `AbortSignal.any` does not work here: if none of its sources ever aborts, Node keeps its signal and all
 * listeners alive. That would leak memory in tests that simulate a cluster, whose killed processes never
 * abort their signals.
 */
export function anySignal(...signals: readonly AbortSignal[]): AbortSignal {
  const controller = new AbortController()
  const abort = (): void => {
    for (const signal of signals) signal.removeEventListener('abort', abort)
    controller.abort(signals.find(({ aborted }) => aborted)?.reason)
  }

  for (const signal of signals) signal.addEventListener('abort', abort)
  if (signals.some(({ aborted }) => aborted)) abort()
  return controller.signal
}

/**
 * Resolves to the result of `work`, or to undefined as soon as the signal is aborted. Use it in loops, where
 * a `Promise.race` with one long-lived promise would keep the result of every iteration in memory.
 */
export async function orAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T | undefined> {
  const { promise, resolve } = Promise.withResolvers<undefined>()
  const onAbort = (): void => resolve(undefined)
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()

  try {
    return await Promise.race([work, promise])
  } finally {
    signal.removeEventListener('abort', onAbort)
  }
}

/** Resolves when the signal is aborted. */
export function aborted(signal: AbortSignal): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  signal.addEventListener('abort', () => resolve(), { once: true })
  if (signal.aborted) resolve()
  return promise
}
