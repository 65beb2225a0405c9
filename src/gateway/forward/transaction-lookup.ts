/**
 * Makes forwarded *lookups*, which are the calls that find a transaction or its receipt by hash, consistent
 * with the served head. A master's node may be ahead of that head or on another branch, and may then return a
 * block that the next replica response would contradict (P3 and P4 in docs/internals/promises.md). Such a
 * response is rewritten as of the served head, where the transaction is pending and has no receipt.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import type { ForwardResponse } from './master-request.ts'

/** The block range that a replica has searched without finding a transaction: its head and its oldest block. */
export interface SearchedRange {
  readonly head: HeadContext
  readonly chainFrom: number
}

/** Returns true if the response to a lookup means that the transaction was not found. */
export function isAbsent({ json }: ForwardResponse): boolean {
  return json === 'null' || json === '"0x"'
}

/** Returns true if a response has one of the forms in which nodes report an unknown hash. */
export function isNotFound(method: string, { kind, json, errorKind }: ForwardResponse): boolean {
  if (kind === 'error') return errorKind !== 'reverted' && json.includes('not found')
  return json === 'null' || (hasTrait(method, 'raw') && (json === '"0x"' || json === '[]'))
}

/**
 * Rewrites a lookup response as of `head`, so that the transaction is pending unless it is in a served block.
 * A replica has looked for it in every block from `chainFrom` up to the head, so if the node finds it in that
 * range, the node is on another branch. A block below that range is accepted, and one after the head is not
 * served yet.
 *
 * With `preconfirmations`, the operator wants receipts as soon as the node has them, so a response from a
 * later block than `head` stays as it is.
 */
export function atServedHead(
  method: string,
  response: ForwardResponse,
  { head, chainFrom, preconfirmations }: SearchedRange & { readonly preconfirmations?: boolean | undefined },
): ForwardResponse {
  if (response.kind === 'error' || !hasTrait(method, 'lookup') || !hasTrait(method, 'namesBlock'))
    return response

  const found = JSON.parse(response.json) as Record<string, unknown> | null
  const { blockNumber } = found ?? {}
  if (found === null || typeof blockNumber !== 'string') return response
  if (Number(blockNumber) < Math.min(chainFrom, head.head.number + 1)) return response
  if (preconfirmations && Number(blockNumber) > head.head.number) return response

  if (method === 'eth_getTransactionReceipt') return { ...response, json: 'null' }
  return { ...response, json: JSON.stringify(pendingObject(found)) }
}

/**
 * Formats a transaction as geth formats a pending one: without a block position, and with the gas price that
 * it offers.
 */
export function pendingObject(transaction: Record<string, unknown>): Record<string, unknown> {
  const gasPrice = transaction['maxFeePerGas'] ?? transaction['gasPrice']
  const noBlock = { blockHash: null, blockNumber: null, transactionIndex: null }
  const noTimestamp = 'blockTimestamp' in transaction && { blockTimestamp: null }
  return { ...transaction, ...noBlock, ...noTimestamp, gasPrice }
}
