/**
 * Verifies a block from Merkle proofs of individual keys, in rounds. The keys that a block reads are known
 * only after it has run, so each run reports what is missing and the caller retries with more proofs.
 */
import type { Block, Frame } from '#ethereum/chain/block/frame.ts'
import type { Witness } from '#ethereum/chain/block/witness.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { nodesBeforeCollapse } from '#ethereum/chain/proof/collapsed-nodes.ts'
import type { ProvenState } from '#ethereum/chain/proof/proven-state.ts'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import { checkBlock } from '#ethereum/evm/block/check-block.ts'
import {
  frameOf,
  type Mismatch,
  rootDifference,
  stateBefore,
  withdrawalsDifference,
} from '#ethereum/evm/block/derive-block.ts'
import { SpeculativeState, type MissingState } from './speculative-state.ts'

export interface Proofs extends Witness {
  /**
   * Trie nodes from proofs of the deleted keys in the state after the block. A deletion may need a sibling
   * node that only these reveal.
   */
  readonly after?: readonly Uint8Array[]
}

/** How the block's keys were found: from its access list (`bal`), or by executing it on proofs (`proofs`). */
type KeySource = 'bal' | 'proofs'

/**
 * Executes a block on the proofs collected so far and verifies it against its header, including the state
 * root.
 *
 * @returns the frame, the first mismatch, or the state to fetch before the next round
 * @throws the same errors as `deriveBlock`
 */
export function deriveByProofs(
  block: Block,
  rules: Rules,
  proofs: Proofs & { readonly source?: KeySource },
): { readonly frame: Frame } | Mismatch | { readonly missing: MissingState } {
  const { after, source = 'proofs', ...before } = proofs
  const state = after === undefined ? before.state : [...before.state, ...after.flatMap(nodesBeforeCollapse)]
  const parentState = stateBefore(block, { ...before, state })
  if ('difference' in parentState) return parentState
  const { parent, view } = parentState

  // Execute the block on a state that guesses the keys that the proofs lack, and records them as missing.
  const speculative = new SpeculativeState(view)
  const checked = checkBlock(block, rules, { parent, view: speculative })
  // Read the values that the block replaces, which the frame also needs, so that any missing ones are
  // recorded. That takes the plain addresses and slot keys behind the delta's hashes (`preimages`).
  if (checked.kind !== 'different' && checked.delta.preimages) valuesBefore(checked.delta, speculative)

  const missing = speculative.missing()
  if (missing !== undefined) return { missing }
  if (checked.kind === 'different') return { difference: checked.difference }

  const frame = frameOf(block, checked, { view, source })
  const difference = rootDifference(block, view, checked.delta)
  if (difference === undefined) return withdrawalsDifference(block, rules, view) ?? { frame }

  // The root may be wrong only because a deletion needs a sibling node that no proof contained. Request the
  // post-state proofs of those keys, unless an earlier round already did.
  const removed = deletedKeysWithUnknownSibling(view)
  if (after === undefined && removed.size > 0) return { missing: { keys: new KeySet(), codes: [], removed } }
  return { difference, deltaHash: checked.deltaHash }
}

/** Returns the deleted keys for which computing the root had to assume the kind of a sibling node that no proof had. */
function deletedKeysWithUnknownSibling(view: ProvenState): KeySet {
  const removed = new KeySet()
  for (const { address, slot } of view.assumed()) removed.add(address, slot === undefined ? [] : [slot])
  return removed
}
