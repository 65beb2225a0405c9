/**
 * Finds the newest block that a response of an execution client, an upstream or a relay may reveal.
 *
 * No response says at which head it was computed, and a subscription may report that head later than the response
 * arrives. So the server is asked for its head afterwards. That is skipped if the response cannot depend on a recent
 * block: an accepted transaction, a malformed one, or a lookup that found nothing or something old.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import { classifyError, isIndependentOfHead, isMissingData } from '#rpc/dialect/client-errors.ts'
import type { RpcError } from './errors.ts'
import { isSend, methodOf } from './method-table.ts'
import { PASS_THROUGH } from './pass-through/table.ts'

/** A JSON-RPC response, with its error in geth's words. */
export interface Outcome {
  readonly result?: unknown
  readonly error?: RpcError
}

/** Sends a further call to the same server. Resolves to undefined if there is no response. */
type Request = (method: string, params: readonly unknown[]) => Promise<Outcome | undefined>

const HASH = /^0x[\da-f]{64}$/i
const BY_TRANSACTION = /Transaction$|^trace_get$/
/** Methods whose result, or its first item, has the number of the requested block. */
const NAMES_ITS_BLOCK = /^(eth_get(Block|Header|Transaction|Logs)|trace_)/

/**
 * Returns whether a response may depend on a block from number `from` on.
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
  const hash = hashIn(method, params)
  if (hash === undefined) return true
  if (error === undefined ? result === null : isMissingData(classifyError(error))) return false
  const number =
    numberNamedBy(method, result) ??
    (await lookUp(
      hash,
      PASS_THROUGH.get(method)?.blocks[0]?.by ?? (BY_TRANSACTION.test(method) ? 'transaction' : 'block'),
      request,
    ))
  return number === undefined ? error === undefined : number >= from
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
  return NAMES_ITS_BLOCK.test(method) ? numberIn(result) : undefined
}

/** Returns the hash of the one block or transaction that a call reads. */
function hashIn(method: string, params: unknown): string | undefined {
  const known = methodOf(method)
  if (!Array.isArray(params) || known === undefined) return undefined
  const passed = PASS_THROUGH.get(method)
  const [only, ...more] = passed?.blocks ?? []
  // Such a call may read other blocks than the one whose hash it has.
  if (passed && (passed.readsHead || only === undefined || only.field || more.length > 0)) return undefined
  const index = (only ?? known.block)?.index
  const hashes = (index === undefined ? params : [params[index]])
    .map((value): unknown => value?.blockHash ?? value)
    .filter((value) => typeof value === 'string' && HASH.test(value))
  return hashes.length === 1 ? (hashes[0] as string) : undefined
}

/**
 * Asks a server for the number of the block with this hash, or with this transaction.
 *
 * @throws the errors of `request`
 */
export async function lookUp(hash: string, of: 'block' | 'transaction', request: Request) {
  const found = await (of === 'block'
    ? request('eth_getBlockByHash', [hash, false])
    : request('eth_getTransactionByHash', [hash]))
  return numberIn(found?.result)
}

function numberIn(result: unknown): number | undefined {
  const { blockNumber, number } = (Array.isArray(result) ? result[0] : result) ?? {}
  const found = Number(blockNumber ?? number ?? Number.NaN)
  return Number.isSafeInteger(found) && found >= 0 ? found : undefined
}
