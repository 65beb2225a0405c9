/**
 * Runs *sweeps*: passes over all connections of a server, which check their timeouts. A sweep works in short
 * time slices with pauses in between. Thousands of connections that opened together also time out together,
 * and pinging or closing them all at once would delay requests and notifications.
 */
import { performance } from 'node:perf_hooks'

/** The target duration of one slice. */
const SLICE_MS = 0.1
/** The pause between two slices. */
const PAUSE_MS = 2
/**
 * The maximum number of slices in a sweep. Slices grow with the number of connections, so that a sweep pauses
 * for at most 2,000 × 2 ms = 4 s in all, even if all connections time out.
 */
const SLICES_MAX = 2_000

/**
 * Creates a function that starts a sweep, unless one is already running. `sweep` may receive a connection
 * that has closed since the sweep started.
 */
export function createSweeper<T>(connections: Iterable<T>, sweep: (connection: T) => void): () => void {
  let remaining: T[] = []
  let connectionsPerSliceMin = 0

  const slice = (): void => {
    const endMs = performance.now() + SLICE_MS
    for (let count = 1; remaining.length > 0; count++) {
      sweep(remaining.pop() as T)
      if (count % connectionsPerSliceMin === 0 && performance.now() > endMs) {
        setTimeout(slice, PAUSE_MS).unref()
        return
      }
    }
  }

  return () => {
    if (remaining.length > 0) return

    remaining = [...connections]
    connectionsPerSliceMin = Math.ceil(remaining.length / SLICES_MAX)
    slice()
  }
}
