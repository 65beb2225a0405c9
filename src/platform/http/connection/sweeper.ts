/**
 * Sweeps all connections in short slices. In a flood thousands time out together, and closing each takes
 * time.
 */
const SLICE_MS = 0.1
const READ_CLOCK_EVERY = 8

export function createSweeper(connections: Iterable<{ sweep(): void }>): () => void {
  let rest: { sweep(): void }[] = []
  const slice = (): void => {
    const endMs = performance.now() + SLICE_MS
    for (let count = 1; rest.length > 0; count++) {
      rest.pop()?.sweep()
      if (count % READ_CLOCK_EVERY === 0 && performance.now() > endMs) return void setImmediate(slice)
    }
  }
  return () => {
    if (rest.length > 0) return
    rest = [...connections]
    slice()
  }
}
