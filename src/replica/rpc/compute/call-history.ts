/**
 * Remembers how many time slices, of 1 ms each, recent calls of the same *shape* have needed. A call that
 * does not finish within a slice is *suspended*, so that its thread can do other work. Calls have the same
 * shape if they have the same caller, method, contract and function, and about the same size.
 *
 * This is only a hint for choosing a call's thread, because calls of one shape can differ, as the quotes for
 * a small and a large swap do. A wrong hint costs time, but never causes a call to run twice.
 */
import { LRUCache } from 'lru-cache'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'

/**
 * A call is long if it needs more slices than this. Shorter calls are not worth moving to a compute thread,
 * which would add a third to the latency of a 3 ms call. The unit is slices, because unlike time they do not
 * add up while the OS preempts the thread.
 */
export const LONG_SLICES = 16
const SHAPES_MAX = 4_096
/**
 * Masks for a history, which has one bit for each call, newest lowest. `ALL` covers the last 30 calls,
 * `RECENT` the last 16.
 */
const ALL = 2 ** 30 - 1
const RECENT = 0xffff
/** The lengths of an address and a function selector as hex text, with `0x`. */
const ADDRESS_LENGTH = 42
const SELECTOR_LENGTH = 10
/** The bits of a shape's hash. With the 32 bits of a caller's key, they fill a number's 53. */
const HASH_BITS = 21
const FNV_PRIME = 0x01000193

/**
 * How long the recent calls of a shape were:
 * - `light`: all ended in their first slice.
 * - `medium`: some were suspended after their first slice, but none was long.
 * - `mixed`: some were long.
 * - `long`: all were long.
 */
export type Length = 'unknown' | 'light' | 'medium' | 'mixed' | 'long'

/** The result of {@link shapeOf}. */
export type Shape = number

export class CallHistory {
  /** For each shape, the histories of which calls were suspended, and which were long. */
  readonly #shapes = new LRUCache<Shape, { suspended: number; long: number }>({ max: SHAPES_MAX })

  lengthOf(shape: Shape): Length {
    const bits = this.#shapes.peek(shape)
    if (bits === undefined) return 'unknown'
    if ((bits.long & RECENT) !== 0) return bits.long === ALL ? 'long' : 'mixed'
    return (bits.suspended & RECENT) === 0 ? 'light' : 'medium'
  }

  /** Records that a call has needed this many slices. */
  record(shape: Shape, slices: number): void {
    const suspended = slices > 1 ? 1 : 0
    const long = slices > LONG_SLICES ? 1 : 0

    const bits = this.#shapes.get(shape)
    if (bits === undefined) {
      // If the first call is long, assume that its predecessors were long too.
      this.#shapes.set(shape, { suspended, long: long === 1 ? ALL : 0 })
      return
    }

    bits.suspended = ((bits.suspended << 1) | suspended) & ALL
    bits.long = ((bits.long << 1) | long) & ALL
  }
}

/**
 * Returns a key that is equal for similar calls: a hash of their method, contract, function selector and order
 * of magnitude in size. The caller's key is kept whole, so that one caller's long calls cannot send another's
 * light calls to the compute queue.
 */
export function shapeOf({ method, params, requestText }: Call, callerKey: CallerKey): Shape {
  const first: unknown = Array.isArray(params) ? params[0] : undefined
  const { to, input, data } = (first ?? {}) as Readonly<Record<string, unknown>>

  let hash = Math.imul(Math.clz32(requestText.length), FNV_PRIME)
  hash = hashPrefix(hash, method, method.length)
  hash = hashPrefix(hash, to, ADDRESS_LENGTH)
  hash = hashPrefix(hash, input ?? data, SELECTOR_LENGTH)

  // Multiply once more, so that the last character reaches the highest bits.
  return (callerKey ?? -1) * 2 ** HASH_BITS + (Math.imul(hash, 0x9e3779b1) >>> (32 - HASH_BITS))
}

/** Adds the first characters of a string to an FNV-1a hash. Ignores any other value. */
function hashPrefix(hash: number, value: unknown, lengthMax: number): number {
  if (typeof value !== 'string') return hash

  let next = hash
  for (let i = 0, end = Math.min(value.length, lengthMax); i < end; i++)
    next = Math.imul(next ^ value.charCodeAt(i), FNV_PRIME)
  return next
}
