/**
 * Validates a block by executing it. The number and body are compared with the header before execution; gas,
 * receipts, bloom, requests and the access list afterwards. Only the state root is left to the caller.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { receiptsRootAndBloom } from '#ethereum/chain/block/roots.ts'
import { blockDifference, type Difference, executionDifference } from '#ethereum/chain/block/verify-block.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { MissingKey } from '#ethereum/revm/evm-values.ts'
import { assert } from '#base/lib/assert.ts'
import { type ExecutedBlock, executeBlock, type ExecutionOptions } from './execute-block.ts'

/** A block that does not match its header. */
export interface MismatchedBlock {
  readonly kind: 'different'
  readonly difference: Difference
  /** Present if the view lacks state, in which case the block may still be valid. */
  readonly missing?: readonly MissingKey[]
}

/**
 * Executes a block on its parent's state and checks everything in the header except the state root.
 *
 * @returns the execution results, or the first mismatch
 * @throws the same errors as `executeBlock`
 */
export function checkBlock(
  block: Block,
  rules: Rules,
  { parent, view, ...execution }: ExecutionOptions & { readonly parent: BlockRef; readonly view: StateView },
): ExecutedBlock | MismatchedBlock {
  assert(block.header.parentHash === parent.hash, 'block must be executed on its parent')

  const before = numberDifference(block, parent) ?? blockDifference(block)
  if (before !== undefined) return { kind: 'different', difference: before }

  const executed = executeBlock(block, rules, view, execution)
  if (executed.kind === 'rejected') {
    const { reason, missing } = executed
    const difference = { field: 'transactions', expected: 'executable', computed: reason }
    return { kind: 'different', difference, ...(missing && { missing }) }
  }

  const commitment = receiptsRootAndBloom(executed.receipts)
  const after = executionDifference(block, executed, commitment)
  if (after !== undefined) return { kind: 'different', difference: after }
  return { ...executed, encodedReceipts: commitment.encoded }
}

function numberDifference({ header }: Block, parent: BlockRef): Difference | undefined {
  if (header.number === parent.number + 1) return undefined
  return { field: 'number', expected: String(header.number), computed: String(parent.number + 1) }
}
