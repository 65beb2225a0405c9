/**
 * Picks a random mixture of adversarial vectors (vectors.ts) for a block, and combines them into its content.
 */
import type { Prng } from '#base/lib/prng.ts'
import type { Hex, Withdrawal } from '#test/e2e/geth/devnet.ts'
import type { VectorContent } from './vectors.ts'

const PARTS_MAX = 6

/**
 * Picks the vectors of one block. One particular vector is moved to the front, because it depends on the
 * state before the block.
 */
export function mixture(names: readonly string[], prng: Prng): string[] {
  const chosen = new Set<string>()
  for (let left = prng.between(1, PARTS_MAX); left > 0; left--) chosen.add(prng.pick(names))
  const order = [...chosen]
  const first = order.findIndex((name) => name.startsWith('created, destroyed in a reverted frame, then'))
  if (first > 0) order.unshift(...order.splice(first, 1))
  return order
}

export function combineVectors(parts: readonly VectorContent[]): {
  txs: Hex[]
  withdrawals: Withdrawal[]
  feeRecipient?: Hex
} {
  const feeRecipient = parts.find((part) => part.feeRecipient !== undefined)?.feeRecipient
  return {
    txs: parts.flatMap(({ txs }) => txs),
    withdrawals: parts.flatMap(({ withdrawals }) => withdrawals ?? []),
    ...(feeRecipient === undefined ? {} : { feeRecipient }),
  }
}
