/**
 * Rewrites the parts of other execution clients' results that have an exact equivalent in geth's. geth's own results,
 * and results of an unexpected shape, pass through unchanged. docs/reference/differences-from-geth.md lists what remains.
 */
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { classifyError, toGethError } from './client-errors.ts'

type Fields = Readonly<Record<string, unknown>>

const ZERO_HASH = `0x${'00'.repeat(32)}`
/** The RLP of an account without nonce, balance, storage and code, with which its trie leaf ends. */
const EMPTY_ACCOUNT = `f8448080a0${EMPTY_TRIE_ROOT.slice(2)}a0${EMPTY_CODE_HASH.slice(2)}`

/** Returns a forwarded call's result in geth's form. */
export function toGethResult(method: string, result: unknown): unknown {
  switch (method) {
    case 'eth_getProof':
      return rewrite(result, proof)
    case 'eth_createAccessList':
      return rewrite(result, accessList)
    case 'eth_simulateV1':
      return rewriteEach(result, ({ calls }) => ({ calls: rewriteEach(calls, simulatedCall) }))
    case 'debug_traceCall':
    case 'debug_traceTransaction':
      return structLogs(result)
    case 'debug_traceBlock':
    case 'debug_traceBlockByHash':
    case 'debug_traceBlockByNumber':
      return rewriteEach(result, (traced) => ({ result: structLogs(traced['result']) }))
    case 'eth_feeHistory':
      return rewrite(result, feeHistory)
    case 'eth_getRawTransactionByHash':
    case 'eth_getRawTransactionByBlockHashAndIndex':
    case 'eth_getRawTransactionByBlockNumberAndIndex':
    case 'debug_getRawTransaction':
      return result ?? '0x'
    default:
      return result
  }
}

/**
 * Rewrites a proof as geth reports it: with zero hashes for an absent account, and no trie nodes for empty
 * storage.
 */
function proof({ nonce, balance, codeHash, storageHash, accountProof, storageProof }: Fields): Fields {
  if (storageHash !== EMPTY_TRIE_ROOT) return {}

  const isEmpty = nonce === '0x0' && balance === '0x0' && codeHash === EMPTY_CODE_HASH
  // Tell an absent account from an empty one, whose proof ends with its leaf. Empty accounts exist only in a
  // genesis state or before EIP-161.
  const isAbsent =
    isEmpty && Array.isArray(accountProof) && !String(accountProof.at(-1)).endsWith(EMPTY_ACCOUNT)
  return {
    ...(isAbsent && { codeHash: ZERO_HASH, storageHash: ZERO_HASH }),
    storageProof: rewriteEach(storageProof, () => ({ proof: [] })),
  }
}

/** Rewrites the error in an access list's result. geth does not decode the reason of a revert there. */
function accessList({ error: message }: Fields): Fields {
  if (typeof message !== 'string') return {}
  const error = { code: CODE.server, message }
  const isRevert = classifyError(error) === 'reverted'
  return { error: isRevert ? 'execution reverted' : toGethError('eth_createAccessList', error).message }
}

/** Drops empty rewards, which geth omits if no percentiles were requested. */
function feeHistory({ reward }: Fields): Fields {
  return Array.isArray(reward) && reward.flat().length === 0 ? { reward: undefined } : {}
}

/**
 * Rewrites struct logs as geth reports them: without the empty fields of a step, and with `0x` before each
 * word. A trace that already has this form is not copied, because it may be large.
 */
function structLogs(trace: unknown): unknown {
  const steps = isPlainObject(trace) ? (trace as Fields)['structLogs'] : undefined
  if (!Array.isArray(steps) || !steps.some((step) => isPlainObject(step) && isOtherStep(step as Fields)))
    return trace

  return rewrite(trace, () => ({
    structLogs: rewriteEach(steps, ({ refund, memory, storage, returnData }) => ({
      refund: refund === 0 ? undefined : refund,
      memory: isEmptyList(memory) ? undefined : withPrefixes(memory),
      storage: withPrefixes(storage),
      returnData: returnData === '0x' ? undefined : returnData,
    })),
  }))
}

/** Returns true if a step of struct logs is not in geth's form. */
function isOtherStep({ refund, memory, storage, returnData }: Fields): boolean {
  const hasBareWords = [memory, storage].some((words) => isBare(Object.values(words ?? {})[0]))
  return refund === 0 || isEmptyList(memory) || returnData === '0x' || hasBareWords
}

function isBare(word: unknown): boolean {
  return typeof word === 'string' && !word.startsWith('0x')
}

/** Adds `0x` to the words of a step's memory or storage. */
function withPrefixes(words: unknown): unknown {
  const prefixed = (word: unknown): unknown => (isBare(word) ? `0x${word}` : word)
  if (Array.isArray(words)) return words.map(prefixed)
  return isPlainObject(words)
    ? Object.fromEntries(Object.entries(words).map((slot) => slot.map(prefixed)))
    : words
}

function isEmptyList(value: unknown): boolean {
  return Array.isArray(value) && value.length === 0
}

/** Rewrites the error of a simulated call with geth's message. Only a revert gets geth's code and has `data`. */
function simulatedCall({ error }: Fields): Fields {
  if (!isPlainObject(error)) return {}
  const { code, message, data } = error as Fields
  if (typeof code !== 'number' || typeof message !== 'string') return {}

  const geth = toGethError('eth_simulateV1', { code, message, data })
  if (geth.code === CODE.reverted)
    return { error: { message: geth.message, code: geth.code, data: geth.data } }
  return { error: { message: geth.message, code } }
}

/** Returns a copy of an object with the fields from `changes` replaced. Any other value stays as it is. */
function rewrite(value: unknown, changes: (fields: Fields) => Fields): unknown {
  return isPlainObject(value) ? { ...value, ...changes(value as Fields) } : value
}

function rewriteEach(list: unknown, changes: (fields: Fields) => Fields): unknown {
  return Array.isArray(list) ? list.map((value) => rewrite(value, changes)) : list
}
