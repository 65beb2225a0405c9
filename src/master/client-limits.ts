/** Limits of a master's calls to its node. */

/**
 * How many of the master's own calls, as opposed to forwarded ones, may be in flight to the node. Further
 * calls are queued.
 */
export const CALLS_IN_FLIGHT_MAX = 32
/**
 * The timeout of a forwarded call at the master. It equals the longest --request-timeout that a gateway can
 * have.
 */
export const FORWARDED_CALL_MS_MAX = 300_000
/** How many calls may be queued. Further calls are rejected, so that a stalled node cannot exhaust memory. */
export const CALLS_QUEUED_MAX = 1_024
/**
 * The largest message or HTTP response that is buffered whole. A larger one must be processed as it arrives
 * (ethereum/rpc/client/large-responses.ts), or else it fails.
 */
export const RESPONSE_BYTES_MAX = 64 * 1024 * 1024
/** Timeout of one connection attempt. */
export const CONNECT_TIMEOUT_MS = 5_000
/**
 * The delay before a failed WebSocket for new heads is tried again. Meanwhile, the node is polled over HTTP.
 */
export const WEB_SOCKET_RETRY_MS = 60_000
