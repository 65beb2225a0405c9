/**
 * Executes one transaction of a block on an EVM that holds the changes of the earlier ones, and builds its
 * receipt.
 */
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import { isSystem, type Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { type Failure, failureOf } from './system-calls.ts'
import type { TransactionRunner } from './transaction-runner.ts'

/** The block's two gas totals, which are tracked separately from the gas in receipts (EIP-8037). */
export interface BlockGas {
  regular: bigint
  state: bigint
}

/**
 * Runs transaction `i`, appends its receipt to `made.receipts`, and adds its gas to `made.gas`. Returns a
 * failure if it cannot be executed.
 */
export function transact(
  run: TransactionRunner,
  block: Block,
  i: number,
  made: { readonly receipts: Receipt[]; readonly gas: BlockGas },
  rules: Rules,
): Failure | undefined {
  const transaction = block.transactions[i] as Transaction
  const { receipts, gas } = made
  const gasBefore = receipts.at(-1)?.cumulativeGasUsed ?? 0n

  // Check that the transaction fits the block's gas limit. From Amsterdam on, leave this check to the node, because
  // different parts of a transaction's limit then count towards two gas totals (EIP-8037).
  const exceedsBlockLimit =
    !isActive(rules, 'amsterdam') && gasBefore + transaction.gasLimit > block.header.gasLimit
  if (exceedsBlockLimit && !isSystem(transaction))
    return { reason: `transaction ${i} cannot be in the block: gas limit reached` }

  const outcome = run(i)
  if (outcome.kind === 'invalid' || outcome.kind === 'missing') return failureOf(`transaction ${i}`, outcome)

  gas.regular += outcome.settlement.regular
  gas.state += outcome.settlement.state
  const receipt: Receipt = {
    type: transaction.type,
    outcome: { status: outcome.kind === 'success' ? 1 : 0 },
    cumulativeGasUsed: gasBefore + outcome.gasUsed,
    logs: outcome.logs,
  }
  receipts.push(outcome.receiptExtra === undefined ? receipt : { ...receipt, extra: outcome.receiptExtra })
  return undefined
}
