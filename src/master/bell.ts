/**
 * A wake-up signal for a single waiting loop, like Tokio's `Notify`. Notifications that arrive while the loop
 * is busy are coalesced and wake it once, at its next `wait`.
 */
export interface Bell {
  ring(): void
  /** Resolves at the next notification, immediately if one is pending, or when the signal is aborted. */
  hear(signal: AbortSignal): Promise<void>
}

export function createBell(): Bell {
  let rung = false
  let wake: (() => void) | undefined
  return {
    ring() {
      rung = true
      wake?.()
    },
    async hear(signal) {
      if (!rung && !signal.aborted) {
        const { promise, resolve } = Promise.withResolvers<void>()
        wake = () => resolve()
        signal.addEventListener('abort', wake, { once: true })
        await promise
        signal.removeEventListener('abort', wake)
        wake = undefined
      }
      rung = false
    },
  }
}
