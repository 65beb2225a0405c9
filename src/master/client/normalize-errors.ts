/**
 * Translates other execution clients' JSON-RPC errors into geth's. viem and ethers match on messages and
 * codes, so a failover to a different client must not change them. Only known differences are translated; all
 * other errors pass through unchanged.
 */
import type { RpcError } from './calls.ts'

interface Rewrite {
  readonly from: RegExp
  readonly code: number
  /** If undefined, the client's own message is used, with its first letter in lower case. */
  readonly message?: string
}

/**
 * Differences observed in hardhat 3.18.0 (block tags), anvil 1.7.1 (-32003, capitalised messages, -32602
 * where geth uses -32000) and reth. The first match wins.
 */
const REWRITES: readonly Rewrite[] = [
  { from: /^transaction already imported|^already known/i, code: -32000, message: 'already known' },
  { from: /^nonce too (low|high)/i, code: -32000 },
  { from: /^insufficient funds for gas \* price \+ value/i, code: -32000 },
  { from: /^(replacement )?transaction underpriced/i, code: -32000 },
  { from: /^max fee per gas less than block base fee/i, code: -32000 },
  { from: /^max priority fee per gas higher than max fee per gas/i, code: -32000 },
  { from: /^intrinsic gas too low/i, code: -32000 },
  {
    from: /^intrinsic gas too high|^tx\.gas_limit > env\.block\.gas_limit/i,
    code: -32000,
    message: 'exceeds block gas limit',
  },
  { from: /^invalid chain id for signer/i, code: -32000 },
  {
    from: /^failed to decode (signed )?transaction|^empty transaction data/i,
    code: -32000,
    message: 'rlp: the transaction cannot be decoded',
  },
  {
    from: /^BlockOutOfRangeError|^block not found: |^resource not found$|^received invalid block tag /i,
    code: -32000,
    message: 'header not found',
  },
]

/** anvil 1.7.1's message for an unknown method. */
const UNKNOWN_TO_ANVIL = /did not match any variant of untagged enum EthRpcCall/

/**
 * Returns the error that geth would have sent. `data` is unchanged, because revert data is the same in all
 * clients.
 */
export function toGethError(method: string, error: RpcError): RpcError {
  if (error.code === -32601 || UNKNOWN_TO_ANVIL.test(error.message)) return methodNotFound(method)
  const rewrite = REWRITES.find(({ from }) => from.test(error.message))
  if (rewrite === undefined) return error
  return { ...error, code: rewrite.code, message: rewrite.message ?? lowerFirst(error.message) }
}

export function methodNotFound(method: string): RpcError {
  return { code: -32601, message: `the method ${method} does not exist/is not available` }
}

function lowerFirst(text: string): string {
  return text.slice(0, 1).toLowerCase() + text.slice(1)
}
