/**
 * Counts distinct names across members with HyperLogLog (Flajolet et al., 2007). Each register is encoded as
 * one base-36 digit.
 */
import { createPrng } from '#base/lib/prng.ts'
import { SKETCH_REGISTERS as REGISTERS } from '#cluster/gossip/codec/facts.ts'

/** The paper's constant that corrects the bias of the raw estimate. */
const ALPHA = 0.7213 / (1 + 1.079 / REGISTERS)
/** The relative error of an estimate, as three standard errors. */
const RELATIVE_ERROR = (3 * 1.04) / Math.sqrt(REGISTERS)

/** Returns the sketch of a set of names. */
export function sketchOf(names: Iterable<string>): string {
  const ranks = Array.from({ length: REGISTERS }, () => 0)
  for (const name of names) {
    // A generator that is seeded with the name serves as the hash function.
    const hash = createPrng(name)
    const at = hash.between(0, REGISTERS - 1)
    ranks[at] = Math.max(ranks[at] ?? 0, 1 + Math.clz32(hash.unit() * 2 ** 32))
  }
  return ranks.map((rank) => rank.toString(36)).join('')
}

/**
 * Estimates the size of the union of the sketches. The true size is within `error` of `value` with a
 * probability above 99 %.
 */
export function countDistinct(sketches: readonly string[]): {
  readonly value: number
  readonly error: number
} {
  // Merge the sketches by taking the maximum of each register.
  const ranks = Array.from({ length: REGISTERS }, (_, at) =>
    Math.max(0, ...sketches.map((sketch) => Number.parseInt(sketch[at] ?? '0', 36))),
  )
  const raw = (ALPHA * REGISTERS ** 2) / ranks.reduce((sum, rank) => sum + 2 ** -rank, 0)

  // Use linear counting for a small set, for which the raw estimate is biased (the paper's small range correction).
  const empty = ranks.filter((rank) => rank === 0).length
  const isSmallRange = raw <= 2.5 * REGISTERS && empty > 0
  const value = Math.round(isSmallRange ? REGISTERS * Math.log(REGISTERS / empty) : raw)
  return { value, error: Math.ceil(value * RELATIVE_ERROR) }
}
