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

/** The codes of calls to which the node did not respond at all. */
const UNANSWERED: readonly FaultCode[] = [
  'master/client-lost',
  'master/client-timeout',
  'net/unreachable',
  'net/timeout',
]

/**
 * Returns whether the node responded, but not as needed. Retries must then back off, because each one costs the
 * node work. After a lost connection or a timeout, the reconnect or the timeout already spaces them out.
 */
export function isRefusal(error: unknown): boolean {
  return !hasFaultCode(error, UNANSWERED)
}
