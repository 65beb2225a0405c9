/**
 * Overwrites bytes after their use, so that tests catch code that keeps them for too long: a *borrowed*
 * message, which is valid only until its handler returns, or an HTTP body that has been released.
 */
const POISON_BYTE = 0xdb

/**
 * Wraps a handler so that each message is overwritten after the handler returns. Transports without a
 * reusable buffer use it, so that tests catch a handler that retains a borrowed message.
 */
export function poisonAfterUse(handler: (message: Uint8Array) => void): (message: Uint8Array) => void {
  return (message) => {
    handler(message)
    poison(message)
  }
}

/** Overwrites bytes that nothing may read any more. */
export function poison(bytes: Uint8Array): void {
  bytes.fill(POISON_BYTE)
}
