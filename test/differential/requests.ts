/** Generates random requests. Most have valid parameters; the rest are corrupted in one or two positions. */
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import type { DrawContext, Draw } from './draw.ts'
import * as draw from './draw.ts'
import { Fields, jsonText } from './json-text.ts'
import { corruptParams } from './corrupt.ts'

export interface Request {
  readonly method: string
  /** An array, unless it was corrupted. */
  readonly params: unknown
}

const { address, blockSelector, numberOrTag, hash, transaction, index, boolean } = draw
const CALL: readonly Draw[] = [draw.callObject, blockSelector, draw.stateOverrides, draw.blockOverrides]

interface Shape {
  /** The parameters. Those after the first `required` ones are optional. */
  readonly takes: readonly Draw[]
  readonly required?: number
  readonly weight?: number
}

const METHODS: Readonly<Record<string, Shape>> = {
  web3_clientVersion: { takes: [] },
  web3_sha3: { takes: [draw.bytes] },
  net_listening: { takes: [] },
  net_version: { takes: [] },
  eth_chainId: { takes: [] },
  eth_blockNumber: { takes: [] },
  net_peerCount: { takes: [] },
  eth_syncing: { takes: [] },
  eth_pendingTransactions: { takes: [] },
  eth_sign: { takes: [address, draw.bytes] },
  eth_sendTransaction: { takes: [draw.callObject] },
  eth_signTransaction: { takes: [draw.callObject] },
  eth_resend: { takes: [draw.callObject, index, index], required: 1 },
  eth_accounts: { takes: [] },
  eth_capabilities: { takes: [] },
  eth_config: { takes: [] },
  eth_getBalance: { takes: [address, blockSelector], required: 1, weight: 6 },
  eth_getTransactionCount: { takes: [address, blockSelector], required: 1, weight: 6 },
  eth_getCode: { takes: [address, blockSelector], required: 1, weight: 6 },
  eth_getStorageAt: { takes: [address, draw.storageKey, blockSelector], required: 2, weight: 8 },
  eth_getStorageValues: { takes: [draw.slotsByAddress, blockSelector], required: 1, weight: 4 },
  eth_call: { takes: CALL, required: 1, weight: 16 },
  eth_estimateGas: { takes: CALL, required: 1, weight: 8 },
  eth_createAccessList: {
    takes: [draw.callObject, blockSelector, draw.stateOverrides],
    required: 1,
    weight: 8,
  },
  eth_fillTransaction: { takes: [draw.toFill], weight: 4 },
  eth_simulateV1: { takes: [draw.simulation, blockSelector], required: 1, weight: 12 },
  eth_baseFee: { takes: [] },
  eth_gasPrice: { takes: [] },
  eth_maxPriorityFeePerGas: { takes: [] },
  eth_feeHistory: { takes: [draw.blockCount, numberOrTag, draw.percentiles], weight: 6 },
  eth_blobBaseFee: { takes: [] },
  eth_getBlockByNumber: { takes: [numberOrTag, boolean], weight: 4 },
  eth_getBlockByHash: { takes: [hash, boolean], weight: 4 },
  eth_getHeaderByNumber: { takes: [numberOrTag], weight: 2 },
  eth_getHeaderByHash: { takes: [hash], weight: 2 },
  eth_getBlockTransactionCountByNumber: { takes: [numberOrTag] },
  eth_getBlockTransactionCountByHash: { takes: [hash] },
  eth_getUncleCountByBlockNumber: { takes: [numberOrTag] },
  eth_getUncleCountByBlockHash: { takes: [hash] },
  eth_getUncleByBlockNumberAndIndex: { takes: [numberOrTag, index] },
  eth_getUncleByBlockHashAndIndex: { takes: [hash, index] },
  eth_getTransactionByHash: { takes: [transaction], weight: 3 },
  eth_getTransactionByBlockHashAndIndex: { takes: [hash, index], weight: 2 },
  eth_getTransactionByBlockNumberAndIndex: { takes: [numberOrTag, index], weight: 2 },
  eth_getRawTransactionByHash: { takes: [transaction], weight: 2 },
  eth_getRawTransactionByBlockHashAndIndex: { takes: [hash, index], weight: 2 },
  eth_getRawTransactionByBlockNumberAndIndex: { takes: [numberOrTag, index], weight: 2 },
  eth_getTransactionReceipt: { takes: [transaction], weight: 3 },
  eth_getBlockReceipts: { takes: [blockSelector], weight: 4 },
  eth_getProof: { takes: [address, draw.storageKeys, blockSelector], required: 2, weight: 6 },
  debug_getRawBlock: { takes: [blockSelector] },
  debug_getRawHeader: { takes: [blockSelector] },
  debug_getRawReceipts: { takes: [blockSelector] },
  debug_getRawTransaction: { takes: [transaction] },
  debug_traceCall: { takes: [draw.callObject, blockSelector, draw.traceCallConfig], required: 1, weight: 14 },
  debug_traceTransaction: { takes: [transaction, draw.traceConfig], required: 1, weight: 6 },
  debug_traceBlockByNumber: { takes: [numberOrTag, draw.traceConfig], required: 1, weight: 3 },
  debug_traceBlockByHash: { takes: [hash, draw.traceConfig], required: 1, weight: 3 },
  debug_traceBlock: { takes: [draw.rawBlock, draw.traceConfig], required: 1 },
  debug_traceBadBlock: { takes: [hash, draw.traceConfig], required: 1 },
  debug_intermediateRoots: { takes: [hash, draw.traceConfig], required: 1 },
  trace_block: { takes: [numberOrTag], weight: 3 },
  trace_transaction: { takes: [transaction], weight: 3 },
  trace_get: { takes: [transaction, draw.traceAddress], weight: 2 },
  trace_filter: { takes: [draw.traceFilter], weight: 5 },
  trace_replayTransaction: { takes: [transaction, draw.traceTypes], weight: 4 },
  trace_replayBlockTransactions: { takes: [numberOrTag, draw.traceTypes], weight: 3 },
  trace_call: { takes: [draw.tracedCall, draw.traceTypes, ...CALL.slice(1)], required: 2, weight: 12 },
  trace_callMany: { takes: [draw.tracedCalls, ...CALL.slice(1)], required: 1, weight: 5 },
  eth_sendRawTransaction: { takes: [draw.notATransaction] },
  eth_sendRawTransactionSync: { takes: [draw.notATransaction, draw.timeoutMs], required: 1 },
  txpool_status: { takes: [] },
  txpool_content: { takes: [] },
  txpool_contentFrom: { takes: [address] },
  txpool_inspect: { takes: [] },
  eth_getLogs: { takes: [draw.logFilter], weight: 10 },
  // Only geth has the rest. debug_printBlock, debug_chaindbProperty and debug_dbAncients differ from call to call.
  eth_getBlockAccessList: { takes: [blockSelector], weight: 2 },
  trace_rawTransaction: { takes: [draw.signedTransaction, draw.traceTypes] },
  debug_accountRange: {
    takes: [blockSelector, draw.rangeStart, draw.smallNumber, boolean, boolean, boolean],
    weight: 3,
  },
  debug_dbAncient: { takes: [() => 'hashes', draw.decimalBlockNumber] },
  debug_dbGet: { takes: [draw.databaseKey] },
  debug_dumpBlock: { takes: [numberOrTag] },
  debug_executionWitness: { takes: [blockSelector], weight: 3 },
  debug_getAccessibleState: { takes: [numberOrTag, numberOrTag] },
  debug_getBadBlocks: { takes: [] },
  debug_getModifiedAccountsByHash: { takes: [hash, hash], required: 1, weight: 2 },
  debug_getModifiedAccountsByNumber: {
    takes: [draw.decimalBlockNumber, draw.decimalBlockNumber],
    required: 1,
    weight: 2,
  },
  debug_preimage: { takes: [hash] },
  debug_replayBadBlock: { takes: [hash] },
  debug_storageRangeAt: {
    takes: [blockSelector, draw.smallNumber, draw.target, draw.rangeStart, draw.smallNumber],
    weight: 3,
  },
}
/** op-geth 1.101702.3 is based on geth 1.17.2, which lacks these methods. */
const NOT_OF_OP_GETH = /^(trace_|eth_(config|baseFee|capabilities|getBlockAccessList)$)/

const NAMES = Object.entries(METHODS).flatMap(([name, { weight = 1 }]) => Array<string>(weight).fill(name))

/**
 * Generates one request. @param only selects the methods whose name contains this text, or all methods if
 * none does
 */
export function randomRequest(context: DrawContext, only = ''): Request {
  const { prng } = context
  const offered = NAMES.filter((name) => isOffered(name, context.facts))
  const names = offered.filter((name) => name.includes(only))
  const method = prng.pick(names.length === 0 ? offered : names)
  // Never corrupted, because its tracers must get only the contracts that are made for them.
  if (method === 'debug_traceCall' && prng.chance(0.3))
    return { method, params: draw.instructionTrace(context) }
  if (method.startsWith('trace_call') && prng.chance(0.4))
    return { method, params: draw.programTrace(context, method) }
  const { takes, required = takes.length } = METHODS[method] as Shape
  const given = prng.chance(0.8) ? takes.length : prng.between(required, takes.length)
  // Most calls have no overrides.
  const count = takes === CALL && prng.chance(0.6) ? Math.min(given, prng.between(1, 2)) : given
  const params =
    takes === CALL && prng.chance(0.15)
      ? draw.unusualCall(context)
      : takes.slice(0, count).map((each) => each(context))
  // geth would take a surplus parameter for the name of a file to write.
  const isCorrupted = prng.chance(0.35) && PASS_THROUGH.get(method)?.paramsMax === undefined
  return { method, params: isCorrupted ? corruptParams(params, prng) : params }
}

function isOffered(method: string, { isOpGeth, forwards }: DrawContext['facts']): boolean {
  if (isOpGeth && NOT_OF_OP_GETH.test(method)) return false
  const passed = PASS_THROUGH.get(method)
  if (passed === undefined) return true
  return forwards === 'all' || (forwards === 'default' && passed.off === undefined)
}

export function requestText({ method, params }: Request): string {
  const entries: [string, unknown][] = [
    ['jsonrpc', '2.0'],
    ['id', 1],
    ['method', method],
  ]
  if (params !== undefined) entries.push(['params', params])
  return jsonText(new Fields(entries))
}

export function batchText(requests: readonly Request[]): string {
  return `[${requests.map(requestText).join()}]`
}
