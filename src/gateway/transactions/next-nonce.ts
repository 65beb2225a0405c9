/**
 * Detects the calls whose result depends on an account's next nonce, which no single execution client can
 * determine.
 */
import { toHex } from '#lib/bytes.ts'
import type { ForwardRequest } from '#gateway/forward/master-request.ts'
import { callObject } from '#rpc/decode/call-object.ts'
import { blockSelector } from '#rpc/decode/params.ts'
import { RpcFailure } from '#rpc/errors.ts'

export interface NonceRequest {
  readonly address: string
  /** Returns the call with that nonce filled in. Undefined if the nonce itself is the result. */
  readonly withNonce?: (nonce: string) => ForwardRequest
}

/**
 * Returns the nonce request that a call implies. Returns undefined for other calls, and for those that an
 * execution client will reject.
 */
export function nonceRequestOf(call: ForwardRequest): NonceRequest | undefined {
  const [first, second] = Array.isArray(call.params) ? (call.params as unknown[]) : []
  try {
    if (call.method === 'eth_getTransactionCount' && second != null) {
      const selector = blockSelector(second, 1)
      return selector.kind === 'tag' && selector.tag === 'pending' ? { address: first as string } : undefined
    }
    if (call.method !== 'eth_fillTransaction') return undefined
    const { from, nonce } = callObject(first, 0)
    if (from === undefined || nonce !== undefined) return undefined
    // Go's JSON decoder uses the last of several keys that differ only in case.
    const { nonce: _, ...fields } = first as Record<string, unknown>
    return { address: toHex(from), withNonce: (nonce) => ({ ...call, params: [{ ...fields, nonce }] }) }
  } catch (error) {
    if (error instanceof RpcFailure) return undefined
    throw error
  }
}
