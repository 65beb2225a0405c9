/** Lists the precompile addresses of each fork. */
import { type EvmChainRules, SPEC, type Spec } from '#ethereum/revm/evm-values.ts'
import type { Hex } from '#base/lib/bytes.ts'

/**
 * The highest precompile address by fork. Addresses are consecutive from 1, except for P256VERIFY (EIP-7951).
 */
const LAST: readonly (readonly [from: Spec, last: number])[] = [
  [SPEC.prague, 0x11], [SPEC.cancun, 0x0a], [SPEC.istanbul, 9], [SPEC.byzantium, 8], [SPEC.frontier, 4],
] // biome-ignore format: one table
const P256_VERIFY = 0x100

/** The fork and chain rules that determine the set of precompiles. */
export interface EvmVersion {
  readonly spec: Spec
  readonly chain?: EvmChainRules | undefined
}

/** Caches the precompile addresses of each fork. */
const known = new Map<Spec, ReadonlySet<Hex>>()

/** Returns the addresses of the active precompiles, including chain-specific additions and removals. */
export function precompilesOf({ spec, chain }: EvmVersion): ReadonlySet<Hex> {
  const ofFork = known.get(spec) ?? new Set(numbersOf(spec).map(addressOf))
  known.set(spec, ofFork)
  if (chain === undefined) return ofFork

  const ofChain = new Set(ofFork)
  for (const { number, version } of chain.precompiles) {
    if (version === 'absent') ofChain.delete(addressOf(number))
    else ofChain.add(addressOf(number))
  }
  return ofChain
}

function numbersOf(spec: Spec): number[] {
  const last = LAST.find(([from]) => spec >= from)?.[1] ?? 0
  const numbers = Array.from({ length: last }, (_, i) => i + 1)
  return spec >= SPEC.osaka ? [...numbers, P256_VERIFY] : numbers
}

function addressOf(number: number): Hex {
  return `0x${number.toString(16).padStart(40, '0')}`
}
