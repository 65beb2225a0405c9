/** A devnet of op-reth (OP_RETH). Karst is active from the genesis, and Lagoon may follow. */
import assert from 'node:assert/strict'
import { concat, toRlp } from 'viem'
import { rlpNumber } from '#test/e2e/chains/op-traffic.ts'
import type { Alloc, Hex } from '#test/e2e/geth/devnet.ts'
import { OP_RETH } from '#test/support/prerequisites.ts'
import { GENESIS_TIME, RollupDevnet, rollupGenesis } from './rollup-devnet.ts'

const BLOCK_SECONDS = 2
/** What Lagoon's closing transaction refunds to each transaction of a user. */
export const REFUNDED_GAS = 1_000

/** @param lagoonBlock the first block of Lagoon. Without it, that fork is not scheduled. */
export function startOpReth(
  stack: AsyncDisposableStack,
  alloc: Alloc,
  lagoonBlock?: number,
): Promise<RollupDevnet> {
  const lagoon = lagoonBlock === undefined ? {} : { lagoonTime: timeOf(lagoonBlock) }

  return RollupDevnet.start(stack, {
    binary: OP_RETH ?? assert.fail('OP_RETH is not set'),
    genesis: rollupGenesis({ karstTime: 0, ...lagoon }, alloc),
    timeOf,
    transactionsOf(number, { l1Attributes, deposits, txs }) {
      const transactions = [l1Attributes, ...deposits, ...txs]
      const hasRefunds = lagoonBlock !== undefined && number >= lagoonBlock && txs.length > 0
      const refunded = txs.map((_, i) => 1 + deposits.length + i)
      return hasRefunds ? [...transactions, postExecTransaction(number, refunded)] : transactions
    },
  })
}

function timeOf(number: number): number {
  return GENESIS_TIME + number * BLOCK_SECONDS
}

function postExecTransaction(number: number, refundedIndexes: readonly number[]): Hex {
  const refunds = refundedIndexes.map((index) => [rlpNumber(index), rlpNumber(REFUNDED_GAS)])
  return concat(['0x7d', toRlp([rlpNumber(1), rlpNumber(number), refunds])])
}
