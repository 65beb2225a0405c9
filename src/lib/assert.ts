/** Assertions stay on in production: a broken invariant ends the process, and its supervisor restarts it. */

/** Thrown by {@link assert}: always a bug in Drover, never bad input. */
export class AssertionFailed extends Error {
  override name = 'AssertionFailed'
}

/** Throws when the condition is false. The message states the invariant in words. */
export function assert(condition: boolean, invariant: string): asserts condition {
  if (!condition) throw new AssertionFailed(invariant)
}

/** For the default branch of a switch over a union: the call does not compile while a variant is missing. */
export function unreachable(value: never, where: string): never {
  throw new AssertionFailed(`${where}: unexpected ${JSON.stringify(value)}`)
}
