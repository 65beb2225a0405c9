/**
 * JSON-RPC error codes and response formatting, following geth 1.17. Methods throw an `RpcFailure`, which the
 * RPC handler turns into an error response.
 */

export interface RpcError {
  readonly code: number
  readonly message: string
  readonly data?: unknown
}

/** Error codes by meaning. Client libraries retry only some of them: viem retries -32005 but never -32000. */
export const CODE = {
  parse: -32700,
  invalidRequest: -32600,
  methodNotFound: -32601,
  invalidParams: -32602,
  internal: -32603,
  server: -32000,
  /** geth's trace_* methods use the next two codes, for an unknown block and for a call that cannot start. */
  notFound: -32001,
  rejected: -32003,
  timeout: -32002,
  tooLarge: -32003,
  /** A limit is exceeded, or a block is not applied yet. Callers should retry. */
  limit: -32005,
  reverted: 3,
  /** EIP-4444. */
  pruned: 4444,
  /** A request exceeds one of geth's limits. */
  clientLimit: -38026,
  /**
   * This code and the following ones belong to `eth_simulateV1`. A failed simulated call has this one inside
   * its result.
   */
  simulatedFailure: -32015,
  nonceTooLow: -38010,
  nonceTooHigh: -38011,
  feeCapTooLow: -38012,
  intrinsicGas: -38013,
  insufficientFunds: -38014,
  blockGas: -38015,
  blockNumber: -38020,
  blockTime: -38021,
  initCodeSize: -38025,
} as const

/** geth's error for a request that has outlasted its timeout. */
export const TIMED_OUT: RpcError = { code: CODE.timeout, message: 'request timed out' }

/** Carries a JSON-RPC error from a method to its response. It signals an expected outcome, not a bug. */
export class RpcFailure extends Error {
  override name = 'RpcFailure'
  readonly error: RpcError

  constructor(error: RpcError) {
    super(error.message)
    this.error = error
  }
}

/**
 * The failure for valid input that replicas cannot represent. The call is forwarded to a node, and the caller
 * gets this error only if no node can serve it.
 */
export class UnsupportedInput extends RpcFailure {}

/** Creates an `RpcFailure` from the name of an error code, a message and optional `data`. */
export function failed(code: keyof typeof CODE, message: string, data?: unknown): RpcFailure {
  return new RpcFailure({ code: CODE[code], message, ...(data === undefined ? {} : { data }) })
}

/**
 * Formats a success response. Both arguments are JSON text, so the caller receives its id exactly as it sent
 * it.
 */
export function resultText(id: string, result: string): string {
  return `{"jsonrpc":"2.0","id":${id},"result":${result}}`
}

/** Formats a success response like {@link resultText}, for a result in bytes, which is not copied. */
export function resultParts<R extends readonly Uint8Array[]>(
  id: string,
  ...result: R
): readonly [string, ...R, string] {
  return [`{"jsonrpc":"2.0","id":${id},"result":`, ...result, '}']
}

/** Formats an error response. `id` is JSON text. */
export function errorText(id: string, error: RpcError): string {
  return `{"jsonrpc":"2.0","id":${id},"error":${JSON.stringify(error)}}`
}

/** Phrases of errors that have no code of their own. `drover compare` recognizes them in responses. */
export const NEEDS_CLIENT = 'needs a node'
export const OVERRIDE_TOO_LARGE = 'and more is not supported'

/** geth's error for a block that has been pruned (EIP-4444). */
export const PRUNED_HISTORY: RpcError = { code: CODE.pruned, message: 'pruned history unavailable' }
