/** Request coalescing for reads that must not be stale. */

/**
 * Shares a read among concurrent callers, each of which gets the result of one that started after its call. Calls
 * during a read share the next one, so at most one is in flight (as with ReadIndex in etcd).
 *
 * @param pause is awaited between the end of a read and the start of the next
 */
export function shareFreshRead<T>(read: () => Promise<T>, pause?: () => Promise<void>): () => Promise<T> {
  let previous: Promise<unknown> = Promise.resolve()
  let next: Promise<T> | undefined
  const start = (): Promise<T> => {
    next = undefined
    return read()
  }

  return () => {
    if (next === undefined) {
      next = previous.then(start, start)
      previous = pause ? next.then(pause, pause) : next
    }
    return next
  }
}
