/**
 * Assertions. They stay enabled in production: a broken invariant terminates the process, and its supervisor
 * restarts it.
 */

/** Thrown by {@link assert}: always a bug in Drover, never bad input. */
export class AssertionFailed extends Error {
  override name = 'AssertionFailed'
}

/**
 * Throws {@link AssertionFailed} if the condition is false.
 *
 * @param invariant describes what should have held
 */
export function assert(condition: boolean, invariant: string): asserts condition {
  if (!condition) throw new AssertionFailed(invariant)
}

/**
 * Throws in the default branch of an exhaustive switch. The call does not compile while a variant is
 * unhandled.
 */
export function unreachable(value: never, where: string): never {
  throw new AssertionFailed(`${where}: unexpected ${JSON.stringify(value)}`)
}
