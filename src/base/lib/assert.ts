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
 * The store that this thread read last, until that transaction ends. `assertStored` reports damage to it. The
 * store sets this itself, because the code that decodes a row does not know where the row came from.
 */
export const lastRead: { store: { reportMismatch(invariant: string): void } | undefined } = {
  store: undefined,
}

/**
 * Asserts that rows which have just been read are well formed, or agree with other rows. If they do
 * not, their store counts as damaged and is rebuilt, so never use it for a condition that an argument can break.
 *
 * @throws Fault store/damaged. It throws AssertionFailed instead if there is no store on disk, if the store
 * was already rebuilt for the same violation, or if a trial has guessed one of the values.
 */
export function assertStored(condition: boolean, invariant: string): asserts condition {
  if (condition) return
  lastRead.store?.reportMismatch(invariant)
  throw new AssertionFailed(invariant)
}

/**
 * Throws in the default branch of an exhaustive switch. The call does not compile while a variant is
 * unhandled.
 */
export function unreachable(value: never, where: string): never {
  throw new AssertionFailed(`${where}: unexpected ${JSON.stringify(value)}`)
}
