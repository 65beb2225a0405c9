/**
 * Finds the newest block that a server's response may reveal, so that a gateway can hold the response until
 * that block is served. The server is a node, an upstream or a private relay for transactions.
 *
 * A response does not name the head at which it was computed, and a subscription may report that head only
 * after the response has arrived. So the server is asked for its head afterwards. That request is skipped if
 * the response cannot depend on a recent block: if it accepts a transaction, rejects a malformed one, or is a
 * lookup by hash that found nothing or something old.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { classifyError, isIndependentOfHead, isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { hasTrait, isSend } from '#ethereum/rpc/methods/method-table.ts'
import { type NamedHash, needOf } from '#ethereum/rpc/methods/need.ts'

/** A JSON-RPC response, with its error translated to geth's wording. */
export interface Outcome {
  readonly result?: unknown
  readonly error?: RpcError
}

/** Sends a further call to the same server. Resolves to undefined if there is no response. */
type Request = (method: string, params: readonly unknown[]) => Promise<Outcome | undefined>

const HASH = /^0x[\da-f]{64}$/i

/**
 * Returns whether a response may depend on block number `from` or on a later block. It cannot in these cases:
 *
 * - It is an error that no block affects, or it accepts a transaction.
 * - One hash selects all that the call reads, and the server has found nothing, or a block below `from`.
 *
 * If the result does not show the number of that block, `request` asks the server for it.
 *
 * @throws the errors of `request`
 */
export async function mayRevealBlock(
  { method, params, from }: { readonly method: string; readonly params: unknown; readonly from: number },
  { result, error }: Outcome,
  request: Request,
): Promise<boolean> {
  if (error !== undefined && isIndependentOfHead(error)) return false
  if (isSend(method)) return error !== undefined

  const { named } = needOf({ method, params })
  if (named === undefined) return true

  const foundNothing = error === undefined ? result === null : isMissingData(classifyError(error))
  if (foundNothing) return false

  // If the block's number cannot be found, assume that a result is from a recent block, but an error is not.
  const number = numberNamedBy(method, result) ?? (await lookUp(named, request))
  if (number === undefined) return error === undefined
  return number >= from
}

/**
 * Asks a server for its head. Returns undefined if it does not report one.
 *
 * @throws the errors of `request`
 */
export async function requestHead(request: Request): Promise<BlockRef | undefined> {
  const block = (await request('eth_getBlockByNumber', ['latest', false]))?.result
  const number = numberIn(block)
  const hash = (block as { readonly hash?: unknown } | null | undefined)?.hash
  if (number === undefined || typeof hash !== 'string' || !HASH.test(hash)) return undefined

  return { number, hash: hash.toLowerCase() as BlockHash }
}

/** Returns the number of the requested block, if a method's result has it. */
export function numberNamedBy(method: string, result: unknown): number | undefined {
  return hasTrait(method, 'namesBlock') ? numberIn(result) : undefined
}

/** Returns the newest block up to `head` whose hash is in a method's result. For a pending block, that is its parent. */
export function blockNamedBy(method: string, result: unknown, head: number): BlockRef | undefined {
  const number = numberNamedBy(method, result)
  if (number === undefined) return undefined

  const { hash, blockHash = hash, parentHash } = Array.isArray(result) ? result[0] : result
  if (blockHash && number <= head) return { number, hash: blockHash }
  return parentHash && number > 0 ? { number: number - 1, hash: parentHash } : undefined
}

/**
 * Asks a server for the number of the block with this hash, or with this transaction.
 *
 * @throws the errors of `request`
 */
export async function lookUp({ hash, by }: NamedHash, request: Request) {
  const found = await (by === 'block'
    ? request('eth_getBlockByHash', [hash, false])
    : request('eth_getTransactionByHash', [hash]))
  return numberIn(found?.result)
}

function numberIn(result: unknown): number | undefined {
  const { blockNumber, number } = (Array.isArray(result) ? result[0] : result) ?? {}
  const found = Number(blockNumber ?? number ?? Number.NaN)
  return Number.isSafeInteger(found) && found >= 0 ? found : undefined
}
