/** The errors after which a master waits for its node and tries again. */
import { faultCode } from '#base/lib/fault.ts'

/**
 * Returns whether an error may be gone by the node's next head: the node is unreachable, slow or briefly
 * inconsistent.
 */
export function isTransientClientError(error: unknown): boolean {
  return TRANSIENT_CLIENT_ERRORS.has(faultCode(error) ?? '')
}
const TRANSIENT_CLIENT_ERRORS: ReadonlySet<string> = new Set([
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
])
