/**
 * Remembers how long recent calls of the same shape were. A small and a large quote look alike, so this is only
 * a hint for choosing a thread: a wrong one costs time, and never a second run.
 */
import { LRUCache } from 'lru-cache'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'

/**
 * A call is long if it needs more slices than this. The way to a compute thread would add a third to a call of 3 ms.
 * Unlike time, slices do not add up while a thread is preempted.
 */
export const LONG_SLICES = 16
const SHAPES_MAX = 4_096
/** One bit for each of the last 30 calls, and the bits of the last 16. */
const ALL = 2 ** 30 - 1
const RECENT = 0xffff
const ADDRESS_LENGTH = 42
const SELECTOR_LENGTH = 10

/** `light` calls have ended in their first slice, `medium` ones were never long, and `long` ones always. */
export type Length = 'unknown' | 'light' | 'medium' | 'mixed' | 'long'

export class CallHistory {
  readonly #shapes = new LRUCache<string, { suspended: number; long: number }>({ max: SHAPES_MAX })

  lengthOf(shape: string): Length {
    const bits = this.#shapes.peek(shape)
    if (bits === undefined) return 'unknown'
    if ((bits.long & RECENT) !== 0) return bits.long === ALL ? 'long' : 'mixed'
    return (bits.suspended & RECENT) === 0 ? 'light' : 'medium'
  }

  record(shape: string, slices: number): void {
    const suspended = Number(slices > 1)
    const long = Number(slices > LONG_SLICES)
    const bits = this.#shapes.get(shape)
    if (bits === undefined) return void this.#shapes.set(shape, { suspended, long: long * ALL })
    bits.suspended = ((bits.suspended << 1) | suspended) & ALL
    bits.long = ((bits.long << 1) | long) & ALL
  }
}

/**
 * Returns a call's method, contract, selector and order of size. It includes the caller, so that nobody can send
 * another caller's light calls to the compute queue.
 */
export function shapeOf({ method, params, requestText }: Call, callerKey: CallerKey): string {
  const first: unknown = Array.isArray(params) ? params[0] : undefined
  const { to, input, data } = (first ?? {}) as Readonly<Record<string, unknown>>
  const size = Math.clz32(requestText.length)
  // `join` copies. A concatenation would keep each request's whole text alive through its slices.
  return [
    callerKey,
    method,
    prefixOf(to, ADDRESS_LENGTH),
    prefixOf(input ?? data, SELECTOR_LENGTH),
    size,
  ].join()
}

function prefixOf(value: unknown, length: number): string {
  return typeof value === 'string' ? value.slice(0, length) : ''
}
