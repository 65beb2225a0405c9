/**
 * Executes a block and compares it with its header: its number and lists before the execution, gas, receipts,
 * bloom, requests and access list after it. Only the state root is left to the caller.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Block } from '#chain/block/frame.ts'
import { blockDifference, type Difference, executionDifference } from '#chain/block/verify-block.ts'
import type { Rules } from '#chain/fork/rules.ts'
import type { StateView } from '#chain/state-view.ts'
import type { MissingKey } from '#wasm/evm-values.ts'
import { assert } from '#lib/assert.ts'
import { type ExecutedBlock, executeBlock, type Execution } from './execute-block.ts'

/** A block that is not what its header says. */
export interface DifferentBlock {
  readonly kind: 'different'
  readonly difference: Difference
  /** Present where the view lacks state. Then nothing is known about the block. */
  readonly missing?: readonly MissingKey[]
}

/** @throws what `executeBlock` throws */
export function checkBlock(
  block: Block,
  rules: Rules,
  { parent, view, ...execution }: Execution & { readonly parent: BlockRef; readonly view: StateView },
): ExecutedBlock | DifferentBlock {
  assert(block.header.parentHash === parent.hash, 'a block is executed on its parent')
  const before = numberDifference(block, parent) ?? blockDifference(block)
  if (before !== undefined) return { kind: 'different', difference: before }
  const executed = executeBlock(block, rules, view, execution)
  if (executed.kind === 'refused') {
    const { reason, missing } = executed
    const difference = { field: 'transactions', expected: 'executable', computed: reason }
    return { kind: 'different', difference, ...(missing && { missing }) }
  }
  const after = executionDifference(block, executed)
  return after === undefined ? executed : { kind: 'different', difference: after }
}

function numberDifference({ header }: Block, parent: BlockRef): Difference | undefined {
  if (header.number === parent.number + 1) return undefined
  return { field: 'number', expected: String(header.number), computed: String(parent.number + 1) }
}
