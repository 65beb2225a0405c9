/** The errors after which a master waits for its node and tries again. */
import { hasFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'

/**
 * Returns whether an error may be gone by the node's next head: the node is unreachable, slow or briefly
 * inconsistent.
 */
export function isTransientClientError(error: unknown): boolean {
  return hasFaultCode(error, TRANSIENT_CLIENT_ERRORS)
}
const TRANSIENT_CLIENT_ERRORS: readonly FaultCode[] = [
  'master/client-lost',
  'master/client-timeout',
  'master/client-busy',
  'master/client-error',
  'master/client-bad-response',
  'master/no-replica',
  'master/store-not-ready',
  'master/no-state', // fatal only at the first start; later the node is probed until it serves state again
  'net/unreachable',
  'net/timeout',
  'net/response-too-large',
]
