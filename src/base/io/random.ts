/**
 * The source of randomness for identifiers and jitter: the operating system in production, and a seeded
 * generator in tests that simulate a cluster.
 */
export interface Random {
  bytes(length: number): Uint8Array
  /** Returns a uniform number in [0, 1). */
  unit(): number
}
