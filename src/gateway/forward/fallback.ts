/**
 * Chooses between an execution client's response to a forwarded read and the replica's fallback.
 *
 * A client's final error reaches the caller as it is. A retryable fallback replaces it only if a later attempt can
 * succeed without that client's help: the replica is fetching the state, or another replica has the data.
 */
import type { Link } from '#link/client.ts'
import type { ForwardReason } from '#rpc/forward-reasons.ts'
import type { ForwardRequest, ForwardResponse } from './master-request.ts'
import { masterStatus } from './master-selector.ts'
import { mayBeFalseNegative } from './transaction-lookup.ts'
import { isMissingData } from '#rpc/dialect/client-errors.ts'

/** For these reasons, a fallback error only says that the call needs an execution client. */
const CLIENT_ONLY: readonly unknown[] = [
  'old_block',
  'client_only',
  'pending',
  'unknown_transaction',
] satisfies ForwardReason[]

/** Returns true if the caller should get the replica's fallback although a client has responded. */
export function prefersFallback(
  request: ForwardRequest,
  response: ForwardResponse,
  fallback: { readonly retryLater: boolean; readonly masters: readonly Link[] },
): boolean {
  const { errorKind } = response
  const isRefused = errorKind === 'unsupported'
  if (request.isAtReplica === true)
    return isRefused || isMissingData(errorKind) || mayBeFalseNegative(request, response)
  // The replica has the block, so the caller must not be told that it does not exist.
  if (request.held === true && errorKind === 'unknownBlock') return true
  if (fallback.retryLater)
    return (
      (isRefused || (request.held === true && isMissingData(errorKind))) &&
      fallback.masters.some(suppliesState)
    )
  // Callers who have seen this method work must not be told that it does not exist.
  if (request.method === 'eth_callMany') return isRefused
  return isRefused && (request.hasFallback === true || !CLIENT_ONLY.includes(request.reason))
}

/** Replicas fetch missing state with proofs. A client that has not been probed may serve them. */
function suppliesState(master: Link): boolean {
  const profile = masterStatus(master.lastStatus()?.status)?.client.profile
  return profile === undefined || profile.oldest.stateproofs !== undefined
}
