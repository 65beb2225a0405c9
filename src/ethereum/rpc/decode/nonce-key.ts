/**
 * The *nonce key* (EIP-8430), which Base's node takes as a third parameter of `eth_getTransactionCount`. It selects
 * one of an account's further sequences of nonces. Only a node can serve such a call, or say that it is invalid.
 */

/** Returns whether a call is an `eth_getTransactionCount` with a nonce key. */
export function hasNonceKey(method: string, params: unknown): boolean {
  if (method !== 'eth_getTransactionCount' || !Array.isArray(params) || params.length !== 3) return false

  const [, , key] = params as unknown[]
  return typeof key === 'string' && /^0x[\da-f]{1,64}$/i.test(key)
}
