/** A choice that a gateway makes only once for all its workers (`--processes`), because callers can observe it. */
export interface SharedChoice<T> {
  get(): T | undefined
  /** Sends a value to the primary, which decides and informs all workers. */
  propose(value: T): void
}
