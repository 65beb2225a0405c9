/** Chains steps that usually end at once, so that the usual case costs no promise. */

/** Passes `value` to `next`: at once, or when it resolves if it is a promise. */
export function andThen<T, R>(value: T | Promise<T>, next: (value: T) => R | Promise<R>): R | Promise<R> {
  return value instanceof Promise ? value.then(next) : next(value)
}
