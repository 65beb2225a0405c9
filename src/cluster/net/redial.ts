/** The loop that reopens a connection, to another Drover process or to a node. */
import { Backoff } from '#base/lib/backoff.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Random } from '#base/io/random.ts'

/**
 * Backoff from the start of one attempt to the start of the next, so an attempt that timed out is repeated at
 * once.
 */
const BACKOFF = { minMs: 25, maxMs: 1_000 }

export interface RedialDeps {
  readonly clock: Clock
  readonly random: Random
  /** Called when an attempt throws a Fault, with the time for which attempts have been failing. */
  readonly onFailure?: (fault: Fault, failingMs: number) => void
}

/**
 * Calls `connect` repeatedly, with exponential backoff and jitter, until the signal is aborted. `connect`
 * should resolve when its connection has ended.
 */
export async function redial(
  connect: () => Promise<unknown>,
  { clock, random, onFailure }: RedialDeps,
  signal: AbortSignal,
): Promise<void> {
  const backoff = new Backoff(BACKOFF)
  let failingSinceMs: number | undefined

  while (!signal.aborted) {
    const startedMs = clock.nowMs()
    try {
      await connect()
      failingSinceMs = undefined
    } catch (error) {
      if (signal.aborted) return
      if (!(error instanceof Fault)) throw error
      failingSinceMs ??= startedMs
      onFailure?.(error, clock.nowMs() - failingSinceMs)
    }

    // Reset the backoff only after a long attempt or connection, so that it still applies to a peer that
    // disconnects right after each handshake.
    const elapsedMs = clock.nowMs() - startedMs
    if (elapsedMs > BACKOFF.maxMs) backoff.reset()

    // Jitter keeps the callers of a restarted process from all reconnecting at once.
    const delayMs = Math.max(BACKOFF.minMs, backoff.nextMs() - elapsedMs) * (1 - random.unit() / 2)
    await clock.sleep(delayMs, signal).catch(() => {}) // aborted: the loop ends
  }
}
