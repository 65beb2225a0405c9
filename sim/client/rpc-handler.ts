/**
 * JSON-RPC handler of the simulated node. Serves the methods that a master calls, using the
 * blocks from the block builder.
 */
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { ENODE } from '#ethereum/devp2p/testing/snap-node.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { logJson, createLogContext } from '#ethereum/rpc/encode/receipt-bytes.ts'
import type { BuiltBlock } from './block-builder.ts'
import { ancestorAt, type ClientView } from './consensus.ts'
import { CHAIN_ID, CONFIG } from './genesis.ts'
import { handleSourceMethod } from './source-rpc.ts'
import { NOT_FOUND, type Outcome, handleStateMethod, type StateHistory } from './state-rpc.ts'

const ALREADY_KNOWN: Outcome = { errorMessage: 'already known' }

/** Pending transactions, by hash. */
export interface TxPool {
  has(hash: string): boolean
  add(hash: string): void
}

export interface ClientContext extends StateHistory {
  readonly known: FindBlock
  readonly pool: TxPool
}

type FindBlock = (hash: string) => BuiltBlock | undefined

export function handleRpc(
  text: string,
  context: ClientContext,
): { readonly response: string; readonly subscribes: boolean } {
  const { id, method, params } = JSON.parse(text) as { id: number; method: string; params: unknown[] }
  const find = (selector: unknown): BuiltBlock | undefined =>
    resolveBlock(selector, context.view, context.known)
  const outcome =
    handleSourceMethod(method, params, context) ??
    handleStateMethod(method, params, { ...context, find }) ??
    handleChainMethod(method, params, context)

  return {
    response: `{"jsonrpc":"2.0","id":${id},${resultOrError(outcome, method)}}`,
    subscribes: method === 'eth_subscribe',
  }
}

/** Encodes the `result` or `error` member of a response. An undefined outcome means an unknown method. */
function resultOrError(outcome: Outcome | undefined, method: string): string {
  if (outcome === undefined)
    return `"error":{"code":-32601,"message":"the method ${method} does not exist/is not available"}`
  if (typeof outcome === 'string') return `"result":${outcome}`
  return `"error":{"code":-32000,"message":"${outcome.errorMessage}"}`
}

/** Handles the methods that do not read state. Returns undefined for an unknown method. */
function handleChainMethod(
  method: string,
  params: readonly unknown[],
  { view, known, pool, offer }: ClientContext,
): Outcome | undefined {
  switch (method) {
    case 'eth_chainId':
      return `"0x${CHAIN_ID.toString(16)}"`
    case 'web3_clientVersion':
      return '"simulated/v1.0.0"'
    case 'admin_nodeInfo':
      return JSON.stringify({
        enode: offer?.sources.includes('snap') ? ENODE : undefined,
        protocols: { eth: { config: offer?.config ?? CONFIG } },
      })
    case 'eth_subscribe':
      return '"0x1"'
    case 'eth_getHeaderByHash':
    case 'eth_getBlockByHash':
      return blockText(known(String(params[0])), params[1])
    case 'eth_getHeaderByNumber':
    case 'eth_getBlockByNumber':
      return blockText(resolveBlock(params[0], view, known), params[1])
    case 'eth_getBlockReceipts':
      return JSON.stringify(known(String(params[0]))?.json.receipts ?? null)
    case 'eth_getLogs':
      return logsOf(known((params[0] as { blockHash: string }).blockHash))
    case 'eth_getTransactionReceipt':
      return lookUp('receipts', String(params[0]), view.head)
    case 'eth_getTransactionByHash':
      return lookUp('transactions', String(params[0]), view.head)
    case 'eth_sendRawTransaction':
      return addToPool(toHex(keccak256(fromHex(String(params[0])))), pool)
    default:
      return undefined
  }
}

/** Adds a transaction to the pool. Like geth, it rejects a duplicate with "already known". */
function addToPool(hash: string, pool: TxPool): Outcome {
  if (pool.has(hash)) return ALREADY_KNOWN
  pool.add(hash)
  return `"${hash}"`
}

/**
 * Resolves a block selector. Like geth, it finds any block that the node has imported by its hash,
 * canonical or not.
 */
function resolveBlock(selector: unknown, view: ClientView, known: FindBlock): BuiltBlock | undefined {
  if (typeof selector === 'object' && selector !== null)
    return known((selector as { blockHash: string }).blockHash)
  if (selector === 'latest' || selector === 'pending') return view.head
  if (selector === 'safe') return view.safe
  if (selector === 'finalized') return view.finalized.number === 0 ? undefined : view.finalized
  return ancestorAt(view.head, Number(selector))
}

function logsOf(block: BuiltBlock | undefined): Outcome {
  if (block === undefined) return NOT_FOUND
  const all = block.receipts.flatMap(({ logs }, i) => {
    const transaction = block.block.transactions[i] as Transaction
    return logs.map((log) => ({ log, transaction, i }))
  })
  return JSON.stringify(
    all.map(({ log, transaction, i }, index) =>
      logJson(log, createLogContext(block.header), {
        transactionHash: transaction.hash,
        transactionIndex: i,
        logIndex: index,
      }),
    ),
  )
}

function blockText(block: BuiltBlock | undefined, full: unknown): string {
  if (block === undefined) return 'null'
  return full === true ? block.json.full : block.json.hashes
}

/** Returns a transaction or its receipt from the chain that ends in `head`. */
function lookUp(list: 'transactions' | 'receipts', hash: string, head: BuiltBlock): string {
  for (let built: BuiltBlock | undefined = head; built !== undefined; built = built.parent) {
    const index = built.block.transactions.findIndex((transaction) => toHex(transaction.hash) === hash)
    if (index >= 0) return JSON.stringify(built.json[list][index])
  }
  return 'null'
}
