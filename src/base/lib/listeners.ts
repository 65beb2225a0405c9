/** Lets the source of an event notify the components that are built on top of it, without knowing them. */

/** The listeners of one event. */
export class Listeners<T = void> {
  readonly #all = new Set<(value: T) => void>()

  /** Adds a listener, and returns the function that removes it. */
  readonly add = (listener: (value: T) => void): (() => void) => {
    this.#all.add(listener)
    return () => void this.#all.delete(listener)
  }

  /** Calls the listeners in the order in which they were added. */
  readonly notify = (value: T): void => {
    for (const listener of [...this.#all]) listener(value)
  }
}
