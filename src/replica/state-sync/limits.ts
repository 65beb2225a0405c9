/** Limits of state sync that several modules share. */

/** Bytecodes per request to a peer or member. */
export const CODES_MAX = 64
/** Requests in flight to a node: one for the next range, and the others for bytecode. */
export const PIPELINE_DEPTH = 4
/** Cap of the retry backoff. geth rejects a public address for 30 s after its last attempt. */
export const SYNC_BACKOFF_MAX_MS = 35_000
