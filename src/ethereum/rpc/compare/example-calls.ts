/**
 * Derives example calls from a block of the chain, for each method and tracer that Drover knows. They are
 * sent to a node and to a gateway, to compare the replies.
 *
 * The calls reach a production node directly, without the limits that a master would apply, so each must be
 * harmless in itself. Work that a node cannot limit runs only on the few instructions of `PROBE`, or on a
 * mined block.
 */
import type { Prng } from '#base/lib/prng.ts'
import { methodOf, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { CLIENT_TRACERS, PASS_THROUGH, REPLICA_TRACERS } from '#ethereum/rpc/pass-through/table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'
import { type Call, whyNotSent } from './calls.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'

export interface Transaction {
  readonly hash: string
  readonly from: string
  readonly to?: string | null
  readonly input?: string
  readonly value?: string
  readonly gas?: string
  readonly nonce: string
  readonly transactionIndex: string
}

/**
 * A result of `eth_getBlockByNumber` with full transactions. `rlp` is the result of `debug_getRawBlock`, if
 * known.
 */
export interface Block {
  readonly number: string
  readonly hash: string
  readonly miner: string
  readonly timestamp: string
  readonly transactions: readonly Transaction[]
  readonly rlp?: unknown
}

/** A placeholder with which the examples can be listed without a chain. */
export const EMPTY_BLOCK: Block = {
  number: '0x0',
  hash: '0x',
  miner: '0x',
  timestamp: '0x0',
  transactions: [],
}

export const METHOD_NAMES: readonly string[] = [
  ...Object.keys(METHODS),
  'eth_subscribe',
  ...PASS_THROUGH.keys(),
]

const LOG_RANGE_BLOCKS = 10
/** A contract call within this gas limit is traced in preference to other transactions. */
const TRACED_GAS = 1_000_000
const STRUCT_LOG_BYTES_MAX = 65_536
const EMPTY_CODE_HASH = '0xc5d2460186f7233c927e7db2dcc703c0e500b653ca82273b7bfad8045d85a470'

/**
 * A call whose init code has no jump, and gives each tracer something to report. Its gas limit is high
 * because Amsterdam charges much for new state.
 */
const PROBE = {
  from: `0x${'d0'.repeat(20)}`,
  gas: quantityText(500_000),
  data: [
    '0x600160005560006000556002600155', // fills a slot, clears it for a refund, and fills another
    '60206000208060205260206020a1', // hashes a word, and logs the hash
    '6000600060246020600061dead612710f150', // calls an address that has no code
    '60216000f3', // returns 33 bytes
  ].join(''),
}

/** A configuration for each tracer that takes one. The tracer runs once with it and once without. */
const CONFIGS: Readonly<Record<string, object>> = {
  callTracer: { withLog: true },
  flatCallTracer: { convertParityErrors: true, includePrecompiles: true },
  prestateTracer: { diffMode: true },
  erc7562Tracer: { withLog: true },
  parityTracer: { trace: true, stateDiff: true },
  muxTracer: { callTracer: {}, '4byteTracer': null },
}
const TRACERS = [
  ...REPLICA_TRACERS.map((tracer) => ({ tracer })),
  ...Object.entries(CONFIGS).map(([tracer, tracerConfig]) => ({ tracer, tracerConfig })),
]

/** Returns why a method has no examples, or undefined if it has. */
export function whyNoExample(method: string): string | undefined {
  const workload = methodOf(method)?.workload
  if (method.startsWith('drover_')) return 'only Drover has it'
  if (workload === 'dump' || (workload === 'unbounded' && PASS_THROUGH.has(method)))
    return 'it may be expensive for the node, so it is sent only from --file'
  return whyNotSent({ method, params: [] }, { sendsTransactions: false })
}

/** Lists the examples of a method. A parameter is undefined if the block lacks what it needs, such as a transaction. */
export function exampleCalls(method: string, block: Block, prng: Prng): (Call & { params: unknown[] })[] {
  const info = methodOf(method)
  if (info === undefined || whyNoExample(method) !== undefined) return []

  const small = block.transactions.filter(({ input, gas }) => input !== '0x' && Number(gas) <= TRACED_GAS)
  const candidates = info.workload === 'replay' && small.length > 0 ? small : block.transactions
  const transaction = candidates.length === 0 ? undefined : prng.pick(candidates)

  const values = valuesOf(block, transaction, prng)
  const byName: Readonly<Record<string, unknown>> = values

  // Fill in the parameters from the signature, leaving out the optional ones for which there is no value.
  const params = signatureOf(info)
    .params.filter(({ name, mayBeNull }) => !mayBeNull || name in values)
    .map(({ name }) => byName[name])

  // Add the parameters that select a block. A method that only nodes have has no signature, and declares only
  // these.
  for (const { index, by, isHashOnly } of info.blocks) {
    if (by === 'transaction') params[index] = transaction?.hash
    else params[index] ??= isHashOnly || /(By|At)(Block)?Hash/i.test(method) ? block.hash : block.number
  }

  return (irregularParams(values)[method] ?? [params]).map((params) => ({ method, params: [...params] }))
}

/** Draws a value for each parameter name of the signatures, and those that `irregularParams` needs. */
function valuesOf({ miner, ...block }: Block, transaction: Transaction | undefined, prng: Prng) {
  const { from = miner, to, input, value, gas, nonce } = transaction ?? {}
  const contract = to ?? miner
  return {
    ...block,
    from,
    nonce,
    contract,
    transaction: transaction?.hash,
    replayed: transaction && { from, to, input, value, gas },
    address: prng.pick([from, contract, contract, miner]),
    block: prng.pick(['latest', block.number, { blockHash: block.hash }]),
    bundles: [{ transactions: [PROBE] }],
    calls: [[PROBE, ['trace', 'stateDiff']]],
    data: block.hash,
    index: transaction?.transactionIndex ?? '0x0',
    options: { tracer: 'callTracer' },
    simulation: { blockStateCalls: [{ calls: [PROBE] }], returnFullTransactions: true },
    slot: quantityText(prng.between(0, 7)),
    slots: { [contract]: [`0x${'00'.repeat(32)}`] },
    stateContext: { blockNumber: 'latest' },
  }
}

/** Lists the parameters of the methods for which a signature is not enough, or that have several examples. */
function irregularParams(values: ReturnType<typeof valuesOf>): Readonly<Record<string, unknown[][]>> {
  const { number, hash, block, timestamp, from, nonce, contract, transaction, replayed, index, options } =
    values
  const fromBlock = quantityText(Math.max(0, Number(number) - LOG_RANGE_BLOCKS + 1))
  const limit = STRUCT_LOG_BYTES_MAX
  const funds = { [PROBE.from]: { balance: quantityText(2 ** 80) } }
  const each = (methods: string, ...params: unknown[]) =>
    Object.fromEntries(methods.split(' ').map((method) => [method, [params]]))

  return {
    eth_getBlockByNumber: [false, true].map((full) => [number, full]),
    eth_getBlockByHash: [false, true].map((full) => [hash, full]),
    eth_getLogs: [[{ blockHash: hash }], [{ fromBlock, toBlock: number, address: contract }]],
    eth_feeHistory: [['0x4', number, [25, 75]]],
    eth_call: [PROBE, replayed].map((call) => [call, block]),
    eth_estimateGas: [PROBE, replayed].map((call) => [call && { ...call, gas: undefined }, 'latest']),
    // Set a gas price, because each side would otherwise use the one that it suggests.
    eth_createAccessList: [[{ ...PROBE, gasPrice: quantityText(2 ** 50) }, 'latest', funds]],
    eth_fillTransaction: [
      [{ from, to: PROBE.from, nonce: '0x0', gas: PROBE.gas, maxPriorityFeePerGas: '0x1' }],
    ],
    debug_traceCall: [
      { limit, enableMemory: true, enableReturnData: true },
      ...TRACERS,
      ...[...CLIENT_TRACERS.keys()].map((tracer) => ({ tracer })),
    ].map((options) => [PROBE, 'latest', options]),
    // Disable the stack and the storage, so that each step has a constant size in case the node ignores the
    // limit.
    debug_traceTransaction: [{ limit, disableStack: true, disableStorage: true }, ...TRACERS].map(
      (options) => [transaction, options],
    ),
    debug_traceBlockByNumber: [
      options,
      { tracer: 'prestateTracer', tracerConfig: CONFIGS.prestateTracer },
    ].map((options) => [number, options]),
    trace_call: ['trace', 'stateDiff', 'vmTrace'].map((type) => [PROBE, [type], 'latest']),
    trace_replayTransaction: ['trace', 'stateDiff'].map((type) => [transaction, [type]]),
    trace_replayBlockTransactions: [[number, ['trace', 'stateDiff']]],
    trace_get: [[], ['0x0']].map((position) => [transaction, position]),
    trace_filter: [[{ fromBlock: number, toBlock: number }]],
    eth_getMultiProof: [[Object.entries(values.slots), 'latest']],
    debug_accountAt: [[hash, Number(index), from]],
    debug_accountInfoAt: [[hash, index, from]],
    debug_printBlock: [[Number(number)]],
    debug_traceTransactionByBlockAndIndex: [[number, Number(index), options]],
    debug_traceTransactionByBlockhashAndIndex: [[hash, Number(index), options]],
    eth_getBorBlockReceipt: [[hash]],
    eth_getTransactionBySenderAndNonce: [[from, nonce]],
    ots_getTransactionBySenderAndNonce: [[from, nonce && Number(nonce)]],
    ots_getBlockTransactions: [[Number(number), 0, 10]],
    ots_getContractCreator: [[contract]],
    bor_getPreconfTransactionReceipt: [[transaction]],
    eth_getFinalizedHeader: [[-2]], // two thirds of the validators
    eth_getFinalizedBlock: [[-2, false]],
    ...each('eth_getBlockReceipts debug_getRawReceipts trace_block', number),
    ...each('eth_getProof proof_getProofWithMeta', contract, ['0x0'], 'latest'),
    ...each('eth_getCode eth_getAccount ots_hasCode eth_getCAS20TokenInfo', contract, block),
    eth_getCAS20TokenInfoBatch: [[[contract], block]],
    ...each('debug_codeByHash rbuilder_getCodeByHash', EMPTY_CODE_HASH),
    ...each('mev_hasBuilder mev_getBidBlockPermission', from),
    ...each('erigon_getBlockByTimestamp bor_getBlockByTimestamp', timestamp, false),
  }
}
