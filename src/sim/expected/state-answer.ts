/** Computes the expected result of a state query from the reference model. */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { ancestorAt } from '#sim/client/consensus.ts'
import type { Model } from '#sim/client/model.ts'
import type { Place, Question } from '#sim/user/exchange.ts'

export type StateQuestion = Extract<Question, { kind: 'balance' | 'nonce' | 'slot' }>

export function isOfState(question: Question): question is StateQuestion {
  return question.kind === 'balance' || question.kind === 'nonce' || question.kind === 'slot'
}

export function valueOf(question: StateQuestion, model: Model): bigint {
  if (question.kind === 'slot') return model.slots.get(question.slot) ?? 0n
  if (question.kind === 'nonce') return BigInt(model.nonces.get(question.address) ?? 0)
  return model.balances.get(question.address) ?? 0n
}

/**
 * Resolves `selector` on the chain that ends in `bound`. Returns undefined if the block is not on that chain.
 */
export function placed(place: Place, bound: BuiltBlock): BuiltBlock | undefined {
  if (place === 'latest') return bound
  if (typeof place === 'number') return ancestorAt(bound, place)
  for (let at: BuiltBlock | undefined = bound; at !== undefined; at = at.parent)
    if (at.hash === place.hash) return at
  return undefined
}
