/** A choice that a gateway makes only once for all its workers, because callers can observe it. */
export interface SharedChoice<T> {
  /** Returns the chosen value, or undefined until the main thread has chosen one. */
  get(): T | undefined
  /** Sends a value to the main thread, which decides and informs all workers. */
  propose(value: T): void
}
