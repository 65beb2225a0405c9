/** A choice that a gateway makes only once for all its workers (`--processes`), because callers can observe it. */
export interface SharedChoice<T> {
  /** Returns the chosen value, or undefined until the primary process has chosen one. */
  get(): T | undefined
  /** Sends a value to the primary, which decides and informs all workers. */
  propose(value: T): void
}
