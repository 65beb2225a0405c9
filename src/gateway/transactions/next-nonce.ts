/**
 * Detects the calls whose result depends on an account's next nonce. No single node can determine that nonce,
 * because the account's pending transactions may be in another node's pool.
 */
import { toHex } from '#base/lib/bytes.ts'
import type { ForwardRequest } from '#gateway/forward/master-request.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import { hasNonceKey } from '#ethereum/rpc/decode/nonce-key.ts'
import { RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'

export interface NonceRequest {
  readonly address: string
  /** Returns the parameters with that nonce filled in. Undefined if the nonce itself is the result. */
  readonly withNonce?: (nonce: string) => unknown
}

/**
 * Returns the account whose next nonce a call needs. That applies to `eth_getTransactionCount` at `pending`,
 * and to `eth_fillTransaction` with a sender but no nonce. Returns undefined for other calls, for one
 * with a nonce key, and for one that a node will reject.
 */
export function nonceRequestOf(call: ForwardRequest): NonceRequest | undefined {
  if (hasNonceKey(call.method, call.params)) return undefined

  const [first] = Array.isArray(call.params) ? (call.params as unknown[]) : []
  if (call.method === 'eth_getTransactionCount')
    return needOf(call).blocks[0]?.value === 'pending' ? { address: first as string } : undefined
  if (call.method !== 'eth_fillTransaction') return undefined

  try {
    const { from, nonce } = callObject(first, 0)
    if (from === undefined || nonce !== undefined) return undefined
    return { address: toHex(from), withNonce: (nonce) => [{ ...(first as object), nonce }] }
  } catch (error) {
    if (error instanceof RpcFailure) return undefined
    throw error
  }
}
