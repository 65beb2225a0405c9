/**
 * Proves a block on proofs of single keys, in rounds. All keys that a block reads are known only after it has run. So
 * a run names what it lacks, and the caller comes again with more.
 */
import type { Block, Frame } from '#chain/block/frame.ts'
import type { Difference } from '#chain/block/verify-block.ts'
import type { Witness } from '#chain/block/witness.ts'
import type { Rules } from '#chain/fork/rules.ts'
import { formerNodes } from '#chain/proof/lifted-nodes.ts'
import type { ProvenState } from '#chain/proof/proven-state.ts'
import { KeySet } from '#chain/proof/state-keys.ts'
import { checkBlock } from '#evm/block/check-block.ts'
import { frameOf, rootDifference, stateBefore, withdrawalsDifference } from '#evm/block/derive-block.ts'
import { GuessedState, type MissingState } from './guessed-state.ts'

export interface Proofs extends Witness {
  /** Nodes of the proofs of removed keys after the block. */
  readonly after?: readonly Uint8Array[]
}

/** How the keys were found: `bal` by the block's access list. */
type KeySource = 'bal' | 'proofs'

/** @throws what `deriveBlock` throws */
export function deriveByProofs(
  block: Block,
  rules: Rules,
  proofs: Proofs & { readonly source?: KeySource },
): { readonly frame: Frame } | { readonly difference: Difference } | { readonly missing: MissingState } {
  const { after, source = 'proofs', ...before } = proofs
  const state = after === undefined ? before.state : [...before.state, ...after.flatMap(formerNodes)]
  const begun = stateBefore(block, rules, { ...before, state })
  if ('difference' in begun) return begun
  const { parent, view } = begun
  const guessed = new GuessedState(view)
  const checked = checkBlock(block, rules, { parent, view: guessed })
  const frame = checked.kind === 'different' ? undefined : frameOf(block, checked, { view: guessed, source })
  const missing = guessed.missing()
  if (missing !== undefined) return { missing }
  if (checked.kind === 'different') return { difference: checked.difference }
  const difference = rootDifference(block, view, checked.delta)
  if (difference === undefined) return withdrawalsDifference(block, rules, view) ?? { frame: frame as Frame }
  const removed = removedBeside(view)
  return after === undefined && removed.size > 0
    ? { missing: { keys: new KeySet(), codes: [], removed } }
    : { difference }
}

function removedBeside(view: ProvenState): KeySet {
  const removed = new KeySet()
  for (const { address, slot } of view.assumed()) removed.want(address, slot === undefined ? [] : [slot])
  return removed
}
