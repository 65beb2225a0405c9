/** Encodes the blocks that `eth_simulateV1` returns, in the format of geth 1.17. */
import { type Dialect, inDialect } from '#ethereum/chain/dialect.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { blockSize } from '#ethereum/chain/block/block-rlp.ts'
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import { toHex } from '#base/lib/bytes.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { blockJson } from './block-bytes.ts'
import { type Json, quantityText } from './encode.ts'
import { createLogContext, logJson } from './receipt-bytes.ts'
import { revertMessage } from './revert.ts'

export interface SimulatedCallData {
  readonly outcome: { readonly gasUsed: bigint; readonly gasSpent: bigint } & (
    | { readonly kind: 'returned'; readonly output: Uint8Array }
    | { readonly kind: 'reverted'; readonly output: Uint8Array }
    | { readonly kind: 'halted'; readonly reason: string }
  )
  readonly logs: readonly Log[]
  readonly isGasCapped: boolean
}

export interface SimulatedBlockData {
  readonly block: Block
  /** One for each transaction. */
  readonly calls: readonly SimulatedCallData[]
}

/** Encodes a simulated block: the usual block object, plus the result of each call in `calls`. */
export function simulatedBlockJson(
  { block, calls }: SimulatedBlockData,
  transactions: 'full' | 'hashes',
  dialect: Dialect | undefined,
): Json {
  const json = blockJson({ size: blockSize(block), ...block }, transactions)
  if (transactions === 'full' && inDialect(dialect, 'noTransactionTimestamp'))
    for (const transaction of json['transactions'] as { [key: string]: Json }[])
      delete transaction['blockTimestamp']

  const shared = createLogContext(block.header)
  let logIndex = 0
  json['calls'] = calls.map((call, i) => {
    const transactionHash = block.transactions[i]?.hash as Uint8Array
    const logs = call.logs.map((log) =>
      logJson(log, shared, { transactionHash, transactionIndex: i, logIndex: logIndex++ }),
    )
    return callJson(call, logs)
  })
  return json
}

function callJson({ outcome, isGasCapped }: SimulatedCallData, logs: readonly Json[]): Json {
  const { kind, gasUsed, gasSpent } = outcome
  return {
    returnData: kind === 'returned' ? toHex(outcome.output) : '0x',
    logs,
    gasUsed: quantityText(gasUsed),
    // Report the larger of the two, because the floor of EIP-7623 may be above what the code spent.
    maxUsedGas: quantityText(gasSpent > gasUsed ? gasSpent : gasUsed),
    status: kind === 'returned' ? '0x1' : '0x0',
    ...errorOf(outcome, isGasCapped),
  }
}

function errorOf(outcome: SimulatedCallData['outcome'], isGasCapped: boolean): { readonly error?: Json } {
  switch (outcome.kind) {
    case 'returned':
      return {}
    case 'reverted': {
      const { output } = outcome
      return { error: { message: revertMessage(output), code: CODE.reverted, data: toHex(output) } }
    }
    case 'halted': {
      const reason = isGasCapped ? " (gas limit was capped by the RPC server's global gas cap)" : ''
      return { error: { message: `${outcome.reason}${reason}`, code: CODE.simulatedFailure } }
    }
  }
}
