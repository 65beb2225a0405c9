/**
 * Stateless block verification. The block is executed on the parent state in a witness, the resulting delta
 * is applied to the parent's trie, and the new root must equal the header's. A wrong, missing or extra change
 * therefore cannot pass, whatever its source.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type Block, type Frame, refOf, type Source } from '#ethereum/chain/block/frame.ts'
import { type Difference, compareField } from '#ethereum/chain/block/difference.ts'
import type { Witness } from '#ethereum/chain/block/witness.ts'
import { hasOnlyListedChanges } from '#ethereum/chain/delta/block-access-list.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { ancestorsOf } from '#ethereum/chain/proof/ancestors.ts'
import { MissingNode } from '#ethereum/chain/proof/partial-trie.ts'
import { ProvenState } from '#ethereum/chain/proof/proven-state.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { MissingKey } from '#ethereum/revm/evm-values.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { checkBlock } from './check-block.ts'
import type { ExecutedBlock } from './execute-block.ts'

/** The first mismatch of a block. `deltaHash` is set if only the state root is wrong or could not be computed. */
export interface Mismatch {
  readonly difference: Difference
  readonly deltaHash?: Uint8Array
}

/**
 * Executes a block on a witness and verifies it against its header, including the state root.
 *
 * @returns the frame, or the first mismatch. A mismatch in the field `witness` names what the witness lacks,
 *   and does not mean that the block is invalid.
 * @throws Fault wasm/trap; chain/rlp or chain/malformed if the chain itself commits to malformed data
 */
export function deriveBlock(
  block: Block,
  rules: Rules,
  witness: Witness,
): { readonly frame: Frame } | Mismatch {
  const parentState = stateBefore(block, witness)
  if ('difference' in parentState) return parentState
  const { parent, view } = parentState

  const checked = checkBlock(block, rules, { parent, view })
  if (checked.kind === 'different') {
    const [key] = checked.missing ?? []
    return { difference: key === undefined ? checked.difference : missingFromWitness(describeKey(key)) }
  }

  // Build the frame first, because it reads the parent state, which `rootDifference` modifies.
  const frame = frameOf(block, checked, { view, source: 'witness' })
  const difference = rootDifference(block, view, checked.delta)
  if (difference === undefined) return withdrawalsDifference(block, rules, view) ?? { frame }

  // A deletion can leave a branch with one child, which the view assumes to be a branch too if the witness
  // lacks it. That guess may have caused the wrong root, so report the missing node instead.
  const [assumed] = view.assumed()
  return {
    difference: assumed === undefined ? difference : missingFromWitness(`the trie node ${assumed.hash}`),
    deltaHash: checked.deltaHash,
  }
}

/** Builds a view of the parent state from a witness. */
export function stateBefore(
  { header }: Block,
  witness: Witness,
): { readonly parent: BlockRef; readonly view: ProvenState } | { readonly difference: Difference } {
  const ancestors = ancestorsOf(header, witness.headers)
  const { parent } = ancestors
  if (parent === undefined) return { difference: missingFromWitness(`the header ${header.parentHash}`) }
  return { parent: refOf(parent), view: new ProvenState(parent.stateRoot, witness, ancestors) }
}

/** Builds the frame of a block whose root is proven. `view` is the state before the block. */
export function frameOf(
  block: Block,
  { receipts, encodedReceipts, delta, deltaHash, accessList }: ExecutedBlock,
  { view, source }: { readonly view: StateView; readonly source: Source },
): Frame {
  const before = valuesBefore(delta, view)
  return {
    block,
    receipts,
    encodedReceipts,
    delta,
    deltaHash,
    before,
    ...(accessList && hasOnlyListedChanges(delta, before) && { accessList }),
    source,
    senders: 'claimed',
    level: 'root',
  }
}

/**
 * Compares the state root after `delta` with the header's. Call it only once, because it modifies the view.
 */
export function rootDifference({ header }: Block, view: ProvenState, delta: Delta): Difference | undefined {
  try {
    const root = view.rootAfter(delta)
    if (equalBytes(root, header.stateRoot)) return undefined
    return { field: 'stateRoot', expected: toHex(header.stateRoot), computed: toHex(root) }
  } catch (error) {
    if (error instanceof MissingNode) return missingFromWitness(`the trie node ${error.hash}`)
    throw error
  }
}

/**
 * Checks `withdrawalsRoot` on chains where it is an account's storage root. The witness need not contain that
 * account if the block does not touch it.
 *
 * @param view the view after `rootDifference` has run
 */
export function withdrawalsDifference(
  { header }: Block,
  { set }: Rules,
  view: Pick<ProvenState, 'storageRoot'>,
): { readonly difference: Difference } | undefined {
  const root = set.withdrawalsAccount && view.storageRoot(set.withdrawalsAccount)
  if (!root) return undefined

  const headerRoot = header.withdrawalsRoot && toHex(header.withdrawalsRoot)
  const difference = compareField('withdrawalsRoot', toHex(root), headerRoot)
  return difference && { difference }
}

function missingFromWitness(what: string): Difference {
  return { field: 'witness', expected: what, computed: 'missing' }
}

function describeKey(key: MissingKey): string {
  switch (key.kind) {
    case 'account':
      return `the account ${key.address}`
    case 'slot':
      return `the slot ${key.slot} of ${key.address}`
    case 'code':
      return `the code ${key.hash}`
    case 'blockHash':
      return `the hash of block ${key.number}`
  }
}
