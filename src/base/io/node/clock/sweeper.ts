/**
 * Visits all connections in short time slices with pauses in between. Thousands of connections that opened
 * together also time out together, and pinging or closing them all at once would delay requests and
 * notifications.
 */
import { performance } from 'node:perf_hooks'

const SLICE_MS = 0.1
const PAUSE_MS = 2
/** Slices grow with the number of connections, so that a sweep ends in a few seconds, even if all of them time out. */
const SLICES_MAX = 2_000

/**
 * Creates a function that starts a sweep, unless one is already running. `sweep` may receive a connection
 * that has closed since the sweep started.
 */
export function createSweeper<T>(connections: Iterable<T>, sweep: (connection: T) => void): () => void {
  let rest: T[] = []
  let sliceMin = 0
  const slice = (): void => {
    const endMs = performance.now() + SLICE_MS
    for (let count = 1; rest.length > 0; count++) {
      sweep(rest.pop() as T)
      if (count % sliceMin === 0 && performance.now() > endMs) return void setTimeout(slice, PAUSE_MS).unref()
    }
  }
  return () => {
    if (rest.length > 0) return
    rest = [...connections]
    sliceMin = Math.ceil(rest.length / SLICES_MAX)
    slice()
  }
}
