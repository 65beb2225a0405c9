/**
 * The source of randomness for identifiers and jitter: the operating system in production, a seeded generator
 * in the simulation.
 */
export interface Random {
  bytes(length: number): Uint8Array
  /** Returns a uniform number in [0, 1). */
  unit(): number
}
