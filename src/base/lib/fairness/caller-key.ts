/** A compact identifier of a caller, by which semaphores and queues share their capacity fairly. */

/**
 * Identifies a caller, also across processes: the 32-bit result of `toCallerKey`. Undefined for a process's
 * own work.
 */
export type CallerKey = number | undefined

/** Hashes a caller's address with 32-bit FNV-1a. Callers whose keys collide merely share one quota. */
export function toCallerKey(address: string): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < address.length; i++) hash = Math.imul(hash ^ address.charCodeAt(i), 0x01000193)
  return hash >>> 0
}
