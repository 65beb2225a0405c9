/** The Random implementation on the operating system's random number generator. */
import { randomBytes } from 'node:crypto'
import type { Random } from '#io/random.ts'

/** Creates a cryptographically secure Random. */
export function createRandom(): Random {
  return {
    bytes: (length) => new Uint8Array(randomBytes(length)),
    unit: () => randomBytes(6).readUIntBE(0, 6) / 2 ** 48,
  }
}
