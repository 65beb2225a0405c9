/**
 * Counts distinct names across members with HyperLogLog (Flajolet et al., 2007). Each register is encoded as
 * one base-36 digit.
 */
import { createPrng } from '#base/lib/prng.ts'
import { SKETCH_REGISTERS as REGISTERS } from '#cluster/gossip/codec/facts.ts'

const ALPHA = 0.7213 / (1 + 1.079 / REGISTERS)
/** Three standard errors. */
const RELATIVE_ERROR = (3 * 1.04) / Math.sqrt(REGISTERS)

export function sketchOf(names: Iterable<string>): string {
  const ranks = Array.from({ length: REGISTERS }, () => 0)
  for (const name of names) {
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
  const ranks = Array.from({ length: REGISTERS }, (_, at) =>
    Math.max(0, ...sketches.map((sketch) => Number.parseInt(sketch[at] ?? '0', 36))),
  )
  const raw = (ALPHA * REGISTERS ** 2) / ranks.reduce((sum, rank) => sum + 2 ** -rank, 0)
  const empty = ranks.filter((rank) => rank === 0).length
  const value = Math.round(
    raw <= 2.5 * REGISTERS && empty > 0 ? REGISTERS * Math.log(REGISTERS / empty) : raw,
  )
  return { value, error: Math.ceil(value * RELATIVE_ERROR) }
}
