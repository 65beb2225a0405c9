/**
 * Block validation: compares a block's body and execution results with the commitments in its header. Each
 * check returns the first field that differs.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import type { Block } from './frame.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { receiptsRootAndBloom, ommersHash, requestsHash, transactionsRoot, withdrawalsRoot } from './roots.ts'
import { hasUnknownParts } from './opaque.ts'
import type { Difference } from './difference.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'

export type { Difference }

/** Gas of one blob (EIP-4844). */
export const GAS_PER_BLOB = 131_072n

/**
 * Checks the block body (transactions, ommers, withdrawals and blob gas) against the header. Needs no
 * execution.
 *
 * @returns the first mismatch, or undefined
 */
export function blockDifference(block: Block): Difference | undefined {
  const { header, transactions, ommers, withdrawals } = block
  if (hasUnknownParts({ block, receipts: [] }))
    return { field: 'layout', expected: 'unknown fields or transactions', computed: 'those of a known fork' }

  // On the OP Stack, `withdrawalsRoot` and `blobGasUsed` can have another meaning. The type of the first
  // transaction identifies such a chain, and supplies the values to expect.
  const redefined = systemTypeOf(transactions[0]?.type ?? 0)?.commitments?.(block)
  // Accept any `withdrawalsRoot` in a genesis block with an empty list of withdrawals. In other blocks,
  // expect the chain's own value if it has one, and otherwise the root of the block's withdrawals.
  const isGenesis = header.number === 0 && withdrawals?.length === 0
  const computedRoot =
    (isGenesis ? header : redefined)?.withdrawalsRoot ?? (withdrawals && withdrawalsRoot(withdrawals))
  const blobs = transactions.reduce((n, t) => n + (t.type === 3 ? t.blobVersionedHashes.length : 0), 0)

  return (
    bytesDiffer('transactionsRoot', header.transactionsRoot, transactionsRoot(transactions)) ??
    bytesDiffer('ommersHash', header.ommersHash, ommersHash(ommers)) ??
    bytesDiffer('withdrawalsRoot', header.withdrawalsRoot, computedRoot) ??
    numbersDiffer(
      'blobGasUsed',
      header.blobGasUsed ?? 0n,
      redefined?.blobGasUsed ?? BigInt(blobs) * GAS_PER_BLOB,
    )
  )
}

/**
 * Checks receipts against the header's gas used, receipts root and bloom. A replica can do this without
 * executing the block.
 *
 * @returns the first mismatch, or undefined
 */
export function receiptsDifference(
  { header }: Block,
  receipts: readonly Receipt[],
  { root, bloom } = receiptsRootAndBloom(receipts),
): Difference | undefined {
  const gasUsed = receipts.at(-1)?.cumulativeGasUsed ?? 0n
  // Skip the gas from Amsterdam on. A block's gas is then the larger of its regular gas and its state gas
  // (EIP-8037), and the receipts contain neither sum.
  const isGasInReceipts = header.blockAccessListHash === undefined

  return (
    (isGasInReceipts ? numbersDiffer('gasUsed', header.gasUsed, gasUsed) : undefined) ??
    bytesDiffer('receiptsRoot', header.receiptsRoot, root) ??
    bytesDiffer('logsBloom', header.logsBloom, bloom)
  )
}

/** The results of executing a block. */
export interface ExecutionResults {
  readonly receipts: readonly Receipt[]
  /** The execution requests (EIP-7685), from Prague on. */
  readonly requests: readonly Uint8Array[] | undefined
  /** The block's gas, counted by the rules of its fork. */
  readonly gasUsed: bigint
  /** The RLP of the block access list (EIP-7928), from Amsterdam on. */
  readonly accessList?: Uint8Array
}

/**
 * Checks execution results (gas, receipts, requests and block access list) against the header. The state root
 * is not checked.
 *
 * @returns the first mismatch, or undefined
 */
export function executionDifference(
  block: Block,
  { receipts, requests, gasUsed, accessList }: ExecutionResults,
  commitment = receiptsRootAndBloom(receipts),
): Difference | undefined {
  return (
    numbersDiffer('gasUsed', block.header.gasUsed, gasUsed) ??
    receiptsDifference(block, receipts, commitment) ??
    bytesDiffer('requestsHash', block.header.requestsHash, requests && requestsHash(requests)) ??
    bytesDiffer('blockAccessListHash', block.header.blockAccessListHash, accessList && keccak256(accessList))
  )
}

function bytesDiffer(
  field: string,
  expected: Uint8Array | undefined,
  computed: Uint8Array | undefined,
): Difference | undefined {
  if (expected === undefined && computed === undefined) return undefined
  if (expected !== undefined && computed !== undefined && equalBytes(expected, computed)) return undefined

  return {
    field,
    expected: expected ? toHex(expected) : 'none',
    computed: computed ? toHex(computed) : 'none',
  }
}

function numbersDiffer(field: string, expected: bigint, computed: bigint): Difference | undefined {
  return expected === computed ? undefined : { field, expected: String(expected), computed: String(computed) }
}
