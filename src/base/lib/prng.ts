/**
 * A seeded, portable pseudo-random number generator. It is not cryptographically secure.
 *
 * A child generator depends only on the seed and its name, not on earlier draws, so adding a child does not
 * change the numbers of the others.
 */
import { assert } from './assert.ts'

export interface Prng {
  /** Returns a uniform number in [0, 1) with 32 random bits. */
  unit(): number
  /** Returns an integer from `low` to `high`, inclusive. */
  between(low: number, high: number): number
  chance(probability: number): boolean
  pick<T>(from: readonly T[]): T
  bytes(length: number): Uint8Array
  child(name: string): Prng
}

/** Creates an sfc32 generator. Equal seeds produce equal sequences on every platform. */
export function createPrng(seed: number | string): Prng {
  const text = String(seed)

  // sfc32 (Chris Doty-Humphrey's PractRand): small, fast, 128 bits of state.
  let a = fnv(text)
  let b = fnv(text, 0x9747b28c)
  let c = fnv(text, 0x3c6ef372)
  let counter = 1
  const next = (): number => {
    const sum = (a + b + counter) | 0
    counter = (counter + 1) | 0
    a = b ^ (b >>> 9)
    b = (c + (c << 3)) | 0
    c = (((c << 21) | (c >>> 11)) + sum) | 0
    return sum >>> 0
  }
  for (let i = 0; i < 12; i++) next() // warm up, so that similar seeds diverge

  const unit = (): number => next() / 0x1_0000_0000
  const between = (low: number, high: number): number => low + Math.floor(unit() * (high - low + 1))
  return {
    unit,
    between,
    chance: (probability) => unit() < probability,
    pick(from) {
      assert(from.length > 0, 'pick needs a non-empty list')
      return from[between(0, from.length - 1)] as (typeof from)[number]
    },
    bytes: (length) => Uint8Array.from({ length }, () => next() & 0xff),
    child: (name) => createPrng(`${text}/${name}`),
  }
}

/** Hashes the text's code units with 32-bit FNV-1a. */
export function fnv(text: string, basis = 0x811c9dc5): number {
  let hash = basis
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  return hash | 0
}
