/**
 * Maps each JSON-RPC method to the part of the chain that it reads, for routing to replicas that store only a
 * part (docs/concepts/life-of-a-request.md).
 */
import type { NeededPart } from '#chain/part.ts'
import { METHODS } from './method-table.ts'
import { PASS_THROUGH } from './pass-through/table.ts'

const NAMES: readonly (readonly [NeededPart, RegExp])[] = [
  ['headers', /^(web3_|net_|rpc[_.]|drover_status$|debug_(getRawHeader|traceBadBlock)$|eth_getHeaderBy)/],
  ['headers', /^eth_(chainId|blockNumber|syncing|capabilities|config|baseFee|blobBaseFee)$/],
  ['headers', /^eth_(accounts|pendingTransactions|sign|signTransaction|sendTransaction|resend)$/],
  ['state', /^eth_get(Balance|TransactionCount|Code|AccountInfo|StorageAt|StorageValues|Proof)$/],
  [
    'state',
    /^(eth_(call|callMany|estimateGas|simulateV1)|trace_call(Many)?|drover_get(BlockDelta|StorageRange))$/,
  ],
  ['state', /^drover_callWithNearestRules$/],
  ['index', /^(eth_get(Block|Uncle|TransactionBy|RawTransaction|TransactionReceipt|Logs)|debug_getRaw)/],
  ['index', /^(eth_(gasPrice|maxPriorityFeePerGas|feeHistory)|drover_(getLogs|transactionStatus))$/],
]

const BY_METHOD: ReadonlyMap<string, NeededPart | undefined> = new Map(
  Object.keys(METHODS).map((name) => [name, NAMES.find(([, names]) => names.test(name))?.[0]]),
)

/**
 * Returns the part of the chain that a method reads. An unlisted method needs a replica that stores `all`.
 *
 * @param params those of a call, which may need more than its method usually does
 */
export function partReadBy(method: string, params?: unknown): NeededPart {
  // The transactions before the index are replayed.
  if (method === 'eth_callMany' && Array.isArray(params) && isIndex(params[1]?.transactionIndex)) return 'all'
  return BY_METHOD.get(method) ?? (PASS_THROUGH.has(method) ? 'headers' : 'all')
}

function isIndex(value: unknown): boolean {
  return typeof value === 'number' && value >= 0
}
