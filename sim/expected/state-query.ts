/** Computes the expected result of a state query from the reference model. */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { ancestorAt } from '#sim/client/consensus.ts'
import type { Model } from '#sim/client/model.ts'
import type { BlockSelector, Query } from '#sim/user/exchange.ts'

export type StateQuery = Extract<Query, { kind: 'balance' | 'nonce' | 'slot' }>

export function isStateQuery(query: Query): query is StateQuery {
  return query.kind === 'balance' || query.kind === 'nonce' || query.kind === 'slot'
}

export function expectedValue(query: StateQuery, model: Model): bigint {
  if (query.kind === 'slot') return model.slots.get(query.slot) ?? 0n
  if (query.kind === 'nonce') return BigInt(model.nonces.get(query.address) ?? 0)
  return model.balances.get(query.address) ?? 0n
}

/**
 * Resolves `selector` on the chain that ends in `bound`. Returns undefined if the block is not on that chain.
 */
export function resolveSelector(selector: BlockSelector, bound: BuiltBlock): BuiltBlock | undefined {
  if (selector === 'latest') return bound
  if (typeof selector === 'number') return ancestorAt(bound, selector)
  for (let at: BuiltBlock | undefined = bound; at !== undefined; at = at.parent)
    if (at.hash === selector.hash) return at
  return undefined
}
