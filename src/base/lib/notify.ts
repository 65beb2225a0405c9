/**
 * A wake-up signal for a single waiting loop, like Tokio's `Notify`. Notifications that arrive while the loop
 * is busy are coalesced and wake it once, at its next `wait`.
 */
export interface Notify {
  notify(): void
  /** Resolves at the next notification, immediately if one is pending, or when the signal is aborted. */
  wait(signal: AbortSignal): Promise<void>
}

/** Creates a signal that has not been notified yet. */
export function createNotify(): Notify {
  let isPending = false
  let wake: (() => void) | undefined

  return {
    notify() {
      isPending = true
      wake?.()
    },
    async wait(signal) {
      if (!isPending && !signal.aborted) {
        const { promise, resolve } = Promise.withResolvers<void>()
        wake = () => resolve()
        signal.addEventListener('abort', wake, { once: true })
        await promise
        signal.removeEventListener('abort', wake)
        wake = undefined
      }
      isPending = false
    },
  }
}
