/** Builds the error for a JSON-RPC method that is not in the method table. */
import { decodeUnsubscribe } from '#ethereum/rpc/decode/subscription.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { CODE, type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'

/**
 * Returns geth's error for an unknown method. As in geth, names that end in `_subscribe` or `_unsubscribe`
 * get their own errors in any namespace. Only WebSockets support subscriptions, and their sessions handle
 * these calls themselves.
 */
export function unknownMethod({ method, params }: Pick<Call, 'method' | 'params'>): RpcError {
  if (method.endsWith('_subscribe'))
    return { code: CODE.methodNotFound, message: 'notifications not supported' }

  const name = method.toWellFormed()
  if (!method.endsWith('_unsubscribe'))
    return { code: CODE.methodNotFound, message: `the method ${name} does not exist/is not available` }

  try {
    decodeUnsubscribe(params)
    return { code: CODE.server, message: 'subscription not found' }
  } catch (error) {
    if (error instanceof RpcFailure) return error.error
    throw error
  }
}
