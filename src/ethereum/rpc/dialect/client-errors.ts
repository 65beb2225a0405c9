/**
 * Classifies the JSON-RPC errors of nodes, and translates them into geth's. No other code
 * interprets a node's error code or message.
 *
 * Errors are translated where they enter the cluster: at a master, an upstream or a private relay. viem and
 * ethers match on messages and codes, so a failover to another node must not change them. Translation keeps
 * an error's kind, and leaves geth's own errors unchanged.
 */
import { fromHex } from '#base/lib/bytes.ts'
import { revertMessage } from '#ethereum/rpc/encode/revert.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { ERROR_TABLE, HEAD_INDEPENDENT, NO_STATE, type ErrorKind } from './error-table.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'

/** Erigon and Nethermind put a category before the reason why their pool rejects a transaction. */
const POOL_PREFIX =
  /^(?:(?:ALREADY_EXISTS|FEE_TOO_LOW|STALE|INVALID|INTERNAL_ERROR): |(?:transaction i|I)nvalid, )/
const GETH_UNKNOWN_BLOCK =
  /^(header (for hash )?not found|header found, but block body is missing|unknown block|block (#\d+|0x[\da-f]{64}) not found|(block|header) (#\[.*\]|\{.*\}) not found)$/
/** The errors that are about the node and not about the call. */
const ABOUT_THE_SERVER: readonly ErrorKind[] = [
  'unsupported',
  'overloaded',
  'unavailable',
  'timeout',
  'tooLarge',
]
/**
 * The methods that need no block's body or receipts. Nethermind and Erigon report their pruned state with the
 * code of pruned history (EIP-4444).
 */
const READS_ONLY_STATE =
  /^eth_(get(Proof|Balance|Code|StorageAt|StorageValues|TransactionCount|Account|AccountInfo)|call|estimateGas|createAccessList)$/
const KIND = Symbol('kind')
const REVERTED = /^(execution reverted|revert(ed)?\b)/i
/**
 * The length of the start of a message that patterns are matched against. A whole message may be megabytes
 * long.
 */
const MATCHED_CHARACTERS_MAX = 512
/** The kinds that a code determines if the message is not in the table. */
const KINDS_BY_CODE: ReadonlyMap<number, ErrorKind> = new Map([
  [CODE.methodNotFound, 'unsupported'],
  [-32604, 'unsupported'], // Besu
  [CODE.pruned, 'prunedHistory'],
  [-32016, 'timeout'], // Nethermind
  [-32017, 'timeout'],
])

/**
 * Classifies a node's error, in its own words or translated by {@link toGethError}.
 *
 * @param method tells pruned state from pruned history in an error that has not been translated
 */
export function classifyError(error: RpcError & { readonly [KIND]?: ErrorKind }, method?: string): ErrorKind {
  return error[KIND] ?? (revertOf(error) === undefined ? lookUp(error, method).kind : 'reverted')
}

/**
 * Records the kind of an error that Drover has worded, so that its message is never interpreted. The kind is
 * stored under a symbol, so it does not appear in JSON.
 */
export function withKind(error: RpcError, kind: ErrorKind | undefined): RpcError {
  return Object.defineProperty({ ...error }, KIND, { value: kind })
}

/** Returns true if an error's message is not in `ERROR_TABLE`, so that only its code hints at its meaning. */
export function hasUnknownMessage(error: RpcError): boolean {
  return !REVERTED.test(messageIn(error)) && lookUp({ ...error, code: CODE.server }).kind === 'other'
}

/** Returns true if the node lacks the block, its state or its history. Another node may have them. */
export function isMissingData(kind: ErrorKind | undefined): boolean {
  return kind === 'unknownBlock' || kind === 'prunedState' || kind === 'prunedHistory'
}

/** Returns true if an error is about the node, such as its load or its limits, and not about the call. */
export function isAboutTheServer(kind: ErrorKind): boolean {
  return ABOUT_THE_SERVER.includes(kind)
}

/** Returns true if an error, in geth's words, says nothing about the node's recent blocks. */
export function isIndependentOfHead(error: RpcError): boolean {
  if (['unsupported', 'timeout', 'tooLarge', 'alreadyKnown'].includes(classifyError(error))) return true
  return HEAD_INDEPENDENT.some((pattern) => pattern.test(messageIn(error)))
}

/**
 * Returns the error that geth would have sent for a call. Where the node's message lacks details that
 * geth's has, such as an address or an opcode, the result has geth's wording without them.
 *
 * @param format set for the trace_* methods, which reth and geth implement differently. geth's have error
 * codes of their own, which are kept.
 */
export function toGethError(
  method: string,
  error: RpcError,
  params?: unknown,
  format?: TraceFormat,
): RpcError {
  const kind = classifyError(error, method)
  const isAlreadyGeths = format === 'geth' && !ABOUT_THE_SERVER.includes(kind)
  return withKind(isAlreadyGeths ? error : translate(method, error, params), kind)
}

/** Returns geth's code and message for an error of this kind, unless callers rely on the node's own. */
function translate(method: string, error: RpcError, params: unknown): RpcError {
  const { kind, message } = lookUp(error, method)

  // Keep the error of a method that only nodes have, because callers expect the node's own wording.
  if (PASS_THROUGH.has(method) && !ABOUT_THE_SERVER.includes(kind)) return error
  // Keep this error of `eth_callMany`, because a replica words it in the same way.
  if (method === 'eth_callMany' && message.startsWith('call_many error')) return error
  // Keep the error of a conditional transaction, because bundlers recognise a failed condition by its code.
  if (kind === 'other' && hasTrait(method, 'conditional')) return error

  const reverted = revertOf(error)
  if (reverted !== undefined) return reverted

  switch (kind) {
    case 'unsupported':
      return methodNotFound(method)
    case 'unknownBlock':
      return error.code === CODE.server && GETH_UNKNOWN_BLOCK.test(error.message)
        ? error
        : { code: CODE.server, message: unknownBlockMessage(method, params) }
    case 'prunedHistory':
      return {
        code: message.startsWith('transaction') ? CODE.server : CODE.pruned,
        message,
        ...dataOf(error),
      }
    case 'overloaded':
    case 'unavailable':
      return { code: CODE.limit, message }
    case 'tooLarge':
      return { code: CODE.tooLarge, message }
    case 'timeout':
      return message.startsWith('execution ')
        ? { code: CODE.server, message }
        : { code: CODE.timeout, message: 'request timed out' }
    case 'other':
      return hasClientSpecificCode(error) ? { ...error, code: CODE.server } : error
    default:
      // Keep the codes of eth_simulateV1, because they are part of its specification.
      return { code: error.code <= -38000 ? error.code : CODE.server, message }
  }
}

/** Builds geth's error for a method that does not exist. */
export function methodNotFound(method: string): RpcError {
  return { code: CODE.methodNotFound, message: `the method ${method} does not exist/is not available` }
}

/**
 * Finds an error in `ERROR_TABLE`, and returns its kind and geth's message for it. A row gives that message
 * as text, or as a function of the match. If it has none, the node's message is used, with a lower-case first
 * letter.
 */
function lookUp(error: RpcError, method = ''): { readonly kind: ErrorKind; readonly message: string } {
  const found = lookUpMessage(error, method)
  const lacksState = found.kind === 'prunedHistory' && READS_ONLY_STATE.test(method)
  return lacksState ? { kind: 'prunedState', message: NO_STATE } : found
}

function lookUpMessage(error: RpcError, method: string): ReturnType<typeof lookUp> {
  const own = messageIn(error).replace(POOL_PREFIX, '')
  const start = own.slice(0, MATCHED_CHARACTERS_MAX)
  for (const [pattern, kind, geth = own.slice(0, 1).toLowerCase() + own.slice(1)] of ERROR_TABLE) {
    const found = pattern.exec(start)
    if (found !== null) return { kind, message: typeof geth === 'string' ? geth : geth(found, method) }
  }
  return { kind: KINDS_BY_CODE.get(error.code) ?? 'other', message: own }
}

/**
 * Returns an error's message. Nethermind before 1.37 has one message for all failures of the EVM, so its
 * reason is taken from `data`.
 */
function messageIn({ message, data }: RpcError): string {
  return message === 'VM execution error.' && typeof data === 'string' ? data : String(message)
}

/**
 * Returns geth's error if the call reverted. The message is derived from the revert data, as on a replica,
 * because each execution client decodes reasons and panics in its own way.
 */
function revertOf(error: RpcError): RpcError | undefined {
  const message = messageIn(error)
  if (error.code !== CODE.reverted && !REVERTED.test(message)) return undefined

  const hasReason = /^execution reverted: /.test(message)
  const given = typeof error.data === 'string' ? error.data.replace(/^revert(ed)? ?/i, '') : error.data
  const data = given || (hasReason ? undefined : '0x')
  if (typeof data !== 'string' || !/^0x[\da-f]*$/i.test(data) || data.length % 2 !== 0)
    return { ...error, code: CODE.reverted, message: hasReason ? message : 'execution reverted' }

  const hex = data.toLowerCase()
  return { code: CODE.reverted, message: revertMessage(fromHex(hex)), data: hex }
}

/**
 * Returns geth's message for an unknown block, which depends on the method, and on whether a hash selected
 * the block.
 */
function unknownBlockMessage(method: string, params: unknown): string {
  const selector = needOf({ method, params }).blocks[0]?.value
  const isHex = typeof selector === 'string' && /^0x[\da-f]{1,64}$/i.test(selector)
  const isHash = isHex && selector.length === 66

  if (method === 'eth_getLogs' && isHash) return 'unknown block'
  if (/^debug_trace(Block|Call)/.test(method) && isHex)
    return `block ${isHash ? selector.toLowerCase() : `#${BigInt(selector)}`} not found`
  return isHash ? 'header for hash not found' : 'header not found'
}

/**
 * Returns true if an error's code must be replaced with -32000, which geth sends for every failure without a
 * code of its own. Other execution clients use the whole range that JSON-RPC leaves to servers, in which
 * -32002 and -32003 mean something else to Drover's callers. -32005 is kept, because it means a limit
 * everywhere (EIP-1474).
 */
function hasClientSpecificCode({ code }: RpcError): boolean {
  return code < CODE.server && code >= -32099 && code !== CODE.limit
}

function dataOf({ data }: RpcError): Pick<RpcError, 'data'> {
  return data === undefined ? {} : { data }
}
