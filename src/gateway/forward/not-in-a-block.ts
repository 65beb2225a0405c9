/**
 * A master's client may be ahead of the served head, or on another branch. It then names a block that the
 * next answer of a replica would deny (P3, P4). Such an answer is fitted to the served head: there the
 * transaction is pending, and has no receipt.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Forwarded, ToForward } from './ask-master.ts'

/**
 * Transactions that may be in no block yet, or in one that is older than the replica's first. A replica looks in its blocks only, so without a
 * master their absence is unknown. One that has all blocks does not ask for a receipt.
 */
export function isUnknowable(method: string): boolean {
  return looksInPool(method) || method === 'eth_getTransactionReceipt'
}

/** A client answers these from its pool too. */
export function looksInPool(method: string): boolean {
  return POOL_LOOKUPS.has(method)
}
const POOL_LOOKUPS: ReadonlySet<string> = new Set([
  'eth_getTransactionByHash',
  'eth_getRawTransactionByHash',
  'debug_getRawTransaction',
])

/** The answer to a lookup says that there is no such transaction. */
export function isAbsent({ json }: Forwarded): boolean {
  return json === 'null' || json === '"0x"'
}

/** geth calls a transaction absent that is older than its index. A replica that cannot be asked now may have it. */
export function mayHide({ method, isAtReplica }: ToForward, answer: Forwarded): boolean {
  return isAtReplica === true && isUnknowable(method) && isAbsent(answer)
}

/**
 * The answer as it is true at `head`. The replica has looked in every block from `chainFrom` up to the head, so a block of the client among those
 * numbers is of another branch.
 */
export function atServedHead(
  method: string,
  answer: Forwarded,
  { head, chainFrom }: { readonly head: HeadContext; readonly chainFrom: number },
): Forwarded {
  if (answer.kind === 'error' || !PLACED.has(method)) return answer
  const found = JSON.parse(answer.json) as Record<string, unknown> | null
  const { blockNumber } = found ?? {}
  if (found === null || typeof blockNumber !== 'string') return answer
  if (Number(blockNumber) < Math.min(chainFrom, head.head.number + 1)) return answer
  if (method === 'eth_getTransactionReceipt') return { kind: 'result', json: 'null' }
  return { kind: 'result', json: JSON.stringify(pendingObject(found)) }
}
/** Methods whose answer names the block of a transaction. */
const PLACED: ReadonlySet<string> = new Set(['eth_getTransactionReceipt', 'eth_getTransactionByHash'])

/** A transaction as geth shows a pending one: without a block position, and with the price that it offers. */
export function pendingObject(transaction: Record<string, unknown>): Record<string, unknown> {
  const gasPrice = transaction['maxFeePerGas'] ?? transaction['gasPrice']
  const nowhere = { blockHash: null, blockNumber: null, blockTimestamp: null, transactionIndex: null }
  return { ...transaction, ...nowhere, gasPrice }
}
