/** Resumable work: a generator that yields whenever its time slice is over, so that its thread can do other work. */

/**
 * Work that returns a `T`. Each yield reports the bytes of memory that the work keeps while it is suspended,
 * or undefined if they are negligible. To abandon the work, call `return`, which runs its `finally` blocks.
 */
export type Steps<T> = Generator<number | undefined, T, void>

/** Runs resumable work to its end without a pause, and returns its result. */
export function complete<T>(steps: Steps<T>): T {
  for (;;) {
    const step = steps.next()
    if (step.done === true) return step.value
  }
}
