/** Finds the calls whose answer has the next nonce of an account, which no single client knows. */
import { toHex } from '#lib/bytes.ts'
import type { ToForward } from '#gateway/forward/ask-master.ts'
import { callObject } from '#rpc/decode/call-object.ts'
import { blockPlace } from '#rpc/decode/params.ts'
import { RpcFailure } from '#rpc/errors.ts'

export interface NonceWish {
  readonly address: string
  /** The call with that nonce in it; undefined if the nonce is its whole answer. */
  readonly withNonce?: (nonce: string) => ToForward
}

/** Undefined for other calls, and for those that a client will refuse. */
export function nonceWishOf(call: ToForward): NonceWish | undefined {
  const [first, second] = Array.isArray(call.params) ? (call.params as unknown[]) : []
  try {
    if (call.method === 'eth_getTransactionCount' && second != null) {
      const place = blockPlace(second, 1)
      return place.kind === 'tag' && place.tag === 'pending' ? { address: first as string } : undefined
    }
    if (call.method !== 'eth_fillTransaction') return undefined
    const { from, nonce } = callObject(first, 0)
    if (from === undefined || nonce !== undefined) return undefined
    // Go takes the last of the keys that differ only in case.
    const { nonce: _, ...fields } = first as Record<string, unknown>
    return { address: toHex(from), withNonce: (nonce) => ({ ...call, params: [{ ...fields, nonce }] }) }
  } catch (thrown) {
    if (thrown instanceof RpcFailure) return undefined
    throw thrown
  }
}
