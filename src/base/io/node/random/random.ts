/** The Random implementation on the operating system's random number generator. */
import { randomBytes, randomInt } from 'node:crypto'
import type { Random } from '#base/io/random.ts'

/** The widest range of `randomInt`. */
const UNIT_STEPS = 2 ** 48 - 1

/** Creates a cryptographically secure Random. */
export function createRandom(): Random {
  return {
    bytes: (length) => new Uint8Array(randomBytes(length)),
    // Use `randomInt`, which draws from a buffer of random bytes, unlike `randomBytes`.
    unit: () => randomInt(UNIT_STEPS) / UNIT_STEPS,
  }
}
