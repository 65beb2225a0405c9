/**
 * Generates random queries about a growing chain, for every method on state, blocks, logs, receipts, fees and
 * proofs.
 */
import type { Prng } from '#base/lib/prng.ts'
import * as draw from '#test/differential/draw.ts'
import type { Facts } from '#test/differential/facts.ts'
import { Fields, fields } from '#test/differential/json-text.ts'
import type { Corpus } from './corpus.ts'
import { BlockSelector, type Query, type Tag } from './query.ts'

/** A regular node keeps the state of 128 blocks. The remainder leaves time for the response. */
const STATE_BLOCKS = 100
const LOG_BLOCKS_MAX = 40

interface QueryContext extends draw.DrawContext {
  readonly known: Corpus
  /** The oldest block at which the method can be called. */
  readonly lowest: number
}
type Params = (context: QueryContext) => unknown[]

const tagOf = ({ prng }: QueryContext): Tag => prng.pick(['latest', 'latest', 'latest', 'safe', 'finalized'])
const numberOf = ({ prng, known, lowest }: QueryContext): number => prng.between(lowest, known.head.number)
const hex = (number: number): string => `0x${number.toString(16)}`

const numberOrTag = (context: QueryContext): BlockSelector => {
  const names = context.prng.chance(0.5) ? tagOf(context) : numberOf(context)
  return new BlockSelector(names, typeof names === 'number' ? hex(names) : names)
}
const hash = (context: QueryContext): BlockSelector => {
  const names = context.known.hash(context.prng, context.lowest)
  return new BlockSelector(names, names)
}
/** Generates a block selector of any form: a number, a tag, a hash or an EIP-1898 object. */
const anySelector = (context: QueryContext): BlockSelector => {
  const selector = context.prng.chance(0.65) ? numberOrTag(context) : hash(context)
  if (context.prng.chance(0.7)) return selector
  const isHash = typeof selector.names === 'string' && selector.names.startsWith('0x')
  return new BlockSelector(selector.names, fields({ [isHash ? 'blockHash' : 'blockNumber']: selector.param }))
}
/** Generates a selector for the last parameter, which may be omitted and then means the latest block. */
const optionalSelector = (context: QueryContext): BlockSelector =>
  context.prng.chance(0.1) ? new BlockSelector('latest', undefined) : anySelector(context)

const callParams: Params = (context) => {
  const call = [draw.callObject(context), anySelector(context)]
  if (context.prng.chance(0.8)) return call
  return [
    ...call,
    draw.stateOverrides(context),
    ...(context.prng.chance(0.3) ? [draw.blockOverrides(context)] : []),
  ]
}
const slots: Params = (context) => {
  const [contract, first] = context.known.slot(context.prng)
  const more = Array.from({ length: context.prng.between(0, 2) }, () => context.known.slot(context.prng)[1])
  return [contract, [first, ...more]]
}
const filter = (context: QueryContext): Fields => {
  const { prng, facts } = context
  const drawn = {
    address: prng.chance(0.4) ? prng.pick(facts.contracts) : undefined,
    topics: prng.chance(0.4) && facts.topics.length > 0 ? [prng.pick(facts.topics)] : undefined,
  }
  const from = numberOf(context)
  const to = Math.min(context.known.head.number, from + prng.between(0, LOG_BLOCKS_MAX))
  const toBlock = prng.chance(0.2) ? new BlockSelector('latest', 'latest') : new BlockSelector(to, hex(to))
  return fields({ ...drawn, fromBlock: new BlockSelector(from, hex(from)), toBlock })
}
const account: Params = (context) => [draw.address(context), optionalSelector(context)]

type Method = readonly [name: string, about: Query['about'] | 'state', weight: number, params: Params]
const METHODS: readonly Method[] = [
  ['eth_getBalance', 'state', 8, account],
  ['eth_getTransactionCount', 'state', 5, account],
  ['eth_getCode', 'state', 4, account],
  [
    'eth_getStorageAt',
    'state',
    10,
    (context) => [...context.known.slot(context.prng), optionalSelector(context)],
  ],
  [
    'eth_getStorageValues',
    'state',
    4,
    (context) => {
      const [contract, keys] = slots(context)
      return [new Fields([[String(contract), keys]]), optionalSelector(context)]
    },
  ],
  ['eth_call', 'state', 20, callParams],
  ['eth_estimateGas', 'state', 6, callParams],
  ['eth_createAccessList', 'state', 5, (context) => callParams(context).slice(0, 3)],
  ['eth_simulateV1', 'state', 5, (context) => [draw.simulation(context), anySelector(context)]],
  ['eth_getProof', 'state', 6, (context) => [...slots(context), anySelector(context)]],
  [
    'debug_traceCall',
    'state',
    5,
    (context) => [draw.callObject(context), anySelector(context), draw.plainTraceCallConfig(context)],
  ],
  ['debug_traceBlockByNumber', 'state', 3, (context) => [numberOrTag(context), draw.traceConfig(context)]],
  ['debug_traceBlockByHash', 'state', 3, (context) => [hash(context), draw.traceConfig(context)]],
  ['eth_getBlockByNumber', 'block', 4, (context) => [numberOrTag(context), context.prng.chance(0.5)]],
  ['eth_getBlockByHash', 'block', 3, (context) => [hash(context), context.prng.chance(0.5)]],
  ['eth_getHeaderByNumber', 'block', 1, (context) => [numberOrTag(context)]],
  ['eth_getHeaderByHash', 'block', 1, (context) => [hash(context)]],
  ['eth_getBlockTransactionCountByNumber', 'block', 1, (context) => [numberOrTag(context)]],
  [
    'eth_getTransactionByBlockNumberAndIndex',
    'block',
    2,
    (context) => [numberOrTag(context), draw.index(context)],
  ],
  ['eth_getTransactionByBlockHashAndIndex', 'block', 2, (context) => [hash(context), draw.index(context)]],
  ['eth_getBlockReceipts', 'block', 4, (context) => [anySelector(context)]],
  ['debug_getRawHeader', 'block', 1, (context) => [anySelector(context)]],
  ['debug_getRawBlock', 'block', 1, (context) => [anySelector(context)]],
  ['debug_getRawReceipts', 'block', 1, (context) => [anySelector(context)]],
  ['eth_getTransactionByHash', 'chain', 4, (context) => [draw.transaction(context)]],
  ['eth_getTransactionReceipt', 'chain', 4, (context) => [draw.transaction(context)]],
  ['eth_getRawTransactionByHash', 'chain', 1, (context) => [draw.transaction(context)]],
  ['eth_getLogs', 'chain', 8, (context) => [filter(context)]],
  [
    'eth_feeHistory',
    'chain',
    4,
    (context) => [hex(context.prng.between(1, 30)), numberOrTag(context), draw.percentiles(context)],
  ],
  ['eth_blockNumber', 'head', 1, () => []],
  ['eth_gasPrice', 'head', 1, () => []],
  ['eth_maxPriorityFeePerGas', 'head', 1, () => []],
  ['eth_blobBaseFee', 'head', 1, () => []],
  ['eth_baseFee', 'head', 1, () => []],
]
const DRAWN = METHODS.flatMap((method) => Array<Method>(method[2]).fill(method))

export function randomQuery(prng: Prng, known: Corpus): Query {
  const [method, about, , params] = prng.pick(DRAWN)
  const facts: Facts = known.facts(prng)
  const oldest = about === 'state' ? known.head.number - STATE_BLOCKS : 0
  const context: QueryContext = { prng, facts, known, lowest: Math.max(known.lowest, oldest) }
  return { method, params: params(context), about: about === 'state' ? 'block' : about }
}
