/**
 * Generates random queries about a growing chain, for every method on state, blocks, logs, receipts, fees and
 * proofs.
 */
import type { Prng } from '#lib/prng.ts'
import * as draw from '#test/differential/draw.ts'
import type { Facts } from '#test/differential/facts.ts'
import { Fields, fields } from '#test/differential/json-text.ts'
import type { Knowledge } from './knowledge.ts'
import { Place, type Question, type Tag } from './question.ts'

/** A regular node keeps the state of 128 blocks. The remainder leaves time for the response. */
const STATE_BLOCKS = 100
const LOG_BLOCKS_MAX = 40

interface Hand extends draw.Hand {
  readonly known: Knowledge
  /** The oldest block at which the method can be called. */
  readonly lowest: number
}
type Params = (hand: Hand) => unknown[]

const tagOf = ({ prng }: Hand): Tag => prng.pick(['latest', 'latest', 'latest', 'safe', 'finalized'])
const numberOf = ({ prng, known, lowest }: Hand): number => prng.between(lowest, known.head.number)
const hex = (number: number): string => `0x${number.toString(16)}`

const numberOrTag = (hand: Hand): Place => {
  const names = hand.prng.chance(0.5) ? tagOf(hand) : numberOf(hand)
  return new Place(names, typeof names === 'number' ? hex(names) : names)
}
const hash = (hand: Hand): Place => {
  const names = hand.known.hash(hand.prng, hand.lowest)
  return new Place(names, names)
}
/** Generates a block selector of any form: a number, a tag, a hash or an EIP-1898 object. */
const anyPlace = (hand: Hand): Place => {
  const place = hand.prng.chance(0.65) ? numberOrTag(hand) : hash(hand)
  if (hand.prng.chance(0.7)) return place
  const isHash = typeof place.names === 'string' && place.names.startsWith('0x')
  return new Place(place.names, fields({ [isHash ? 'blockHash' : 'blockNumber']: place.said }))
}
/** Generates a selector for the last parameter, which may be omitted and then means the latest block. */
const lastPlace = (hand: Hand): Place =>
  hand.prng.chance(0.1) ? new Place('latest', undefined) : anyPlace(hand)

const callParams: Params = (hand) => {
  const call = [draw.callObject(hand), anyPlace(hand)]
  if (hand.prng.chance(0.8)) return call
  return [...call, draw.stateOverrides(hand), ...(hand.prng.chance(0.3) ? [draw.blockOverrides(hand)] : [])]
}
const slots: Params = (hand) => {
  const [contract, first] = hand.known.slot(hand.prng)
  const more = Array.from({ length: hand.prng.between(0, 2) }, () => hand.known.slot(hand.prng)[1])
  return [contract, [first, ...more]]
}
const filter = (hand: Hand): Fields => {
  const { prng, facts } = hand
  const drawn = {
    address: prng.chance(0.4) ? prng.pick(facts.contracts) : undefined,
    topics: prng.chance(0.4) && facts.topics.length > 0 ? [prng.pick(facts.topics)] : undefined,
  }
  const from = numberOf(hand)
  const to = Math.min(hand.known.head.number, from + prng.between(0, LOG_BLOCKS_MAX))
  const toBlock = prng.chance(0.2) ? new Place('latest', 'latest') : new Place(to, hex(to))
  return fields({ ...drawn, fromBlock: new Place(from, hex(from)), toBlock })
}
const account: Params = (hand) => [draw.address(hand), lastPlace(hand)]

type Method = readonly [name: string, about: Question['about'] | 'state', weight: number, params: Params]
const METHODS: readonly Method[] = [
  ['eth_getBalance', 'state', 8, account],
  ['eth_getTransactionCount', 'state', 5, account],
  ['eth_getCode', 'state', 4, account],
  ['eth_getStorageAt', 'state', 10, (hand) => [...hand.known.slot(hand.prng), lastPlace(hand)]],
  [
    'eth_getStorageValues',
    'state',
    4,
    (hand) => {
      const [contract, keys] = slots(hand)
      return [new Fields([[String(contract), keys]]), lastPlace(hand)]
    },
  ],
  ['eth_call', 'state', 20, callParams],
  ['eth_estimateGas', 'state', 6, callParams],
  ['eth_createAccessList', 'state', 5, (hand) => callParams(hand).slice(0, 3)],
  ['eth_simulateV1', 'state', 5, (hand) => [draw.simulation(hand), anyPlace(hand)]],
  ['eth_getProof', 'state', 6, (hand) => [...slots(hand), anyPlace(hand)]],
  ['debug_traceCall', 'state', 5, (hand) => [draw.callObject(hand), anyPlace(hand), draw.traceConfig(hand)]],
  ['debug_traceBlockByNumber', 'state', 3, (hand) => [numberOrTag(hand), draw.traceConfig(hand)]],
  ['debug_traceBlockByHash', 'state', 3, (hand) => [hash(hand), draw.traceConfig(hand)]],
  ['eth_getBlockByNumber', 'block', 4, (hand) => [numberOrTag(hand), hand.prng.chance(0.5)]],
  ['eth_getBlockByHash', 'block', 3, (hand) => [hash(hand), hand.prng.chance(0.5)]],
  ['eth_getHeaderByNumber', 'block', 1, (hand) => [numberOrTag(hand)]],
  ['eth_getHeaderByHash', 'block', 1, (hand) => [hash(hand)]],
  ['eth_getBlockTransactionCountByNumber', 'block', 1, (hand) => [numberOrTag(hand)]],
  ['eth_getTransactionByBlockNumberAndIndex', 'block', 2, (hand) => [numberOrTag(hand), draw.index(hand)]],
  ['eth_getTransactionByBlockHashAndIndex', 'block', 2, (hand) => [hash(hand), draw.index(hand)]],
  ['eth_getBlockReceipts', 'block', 4, (hand) => [anyPlace(hand)]],
  ['debug_getRawHeader', 'block', 1, (hand) => [anyPlace(hand)]],
  ['debug_getRawBlock', 'block', 1, (hand) => [anyPlace(hand)]],
  ['debug_getRawReceipts', 'block', 1, (hand) => [anyPlace(hand)]],
  ['eth_getTransactionByHash', 'chain', 4, (hand) => [draw.transaction(hand)]],
  ['eth_getTransactionReceipt', 'chain', 4, (hand) => [draw.transaction(hand)]],
  ['eth_getRawTransactionByHash', 'chain', 1, (hand) => [draw.transaction(hand)]],
  ['eth_getLogs', 'chain', 8, (hand) => [filter(hand)]],
  [
    'eth_feeHistory',
    'chain',
    4,
    (hand) => [hex(hand.prng.between(1, 30)), numberOrTag(hand), draw.percentiles(hand)],
  ],
  ['eth_blockNumber', 'head', 1, () => []],
  ['eth_gasPrice', 'head', 1, () => []],
  ['eth_maxPriorityFeePerGas', 'head', 1, () => []],
  ['eth_blobBaseFee', 'head', 1, () => []],
  ['eth_baseFee', 'head', 1, () => []],
]
const DRAWN = METHODS.flatMap((method) => Array<Method>(method[2]).fill(method))

export function randomQuestion(prng: Prng, known: Knowledge): Question {
  const [method, about, , params] = prng.pick(DRAWN)
  const facts: Facts = known.facts(prng)
  const oldest = about === 'state' ? known.head.number - STATE_BLOCKS : 0
  const hand: Hand = { prng, facts, known, lowest: Math.max(known.lowest, oldest) }
  return { method, params: params(hand), about: about === 'state' ? 'block' : about }
}
