/** The kinds of requests, and a provider's mix of them. Each request is drawn with new arguments. */
import assert from 'node:assert/strict'
import { toEventSelector } from 'viem'
import type { Hex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import { arithmetic, balanceOf, type Call, multicall, quote, swapV3, transfer, word } from './calls.ts'
import {
  amount,
  below,
  holder,
  holdersOf,
  MARKETS,
  NOISE_SENDERS,
  route,
  skewed,
  token,
  TOKENS,
  type World,
} from './world.ts'

/** The block range of a wide `eth_getLogs`. */
export const WIDE_BLOCKS = 480

/** A call with this id or a higher one must revert, and any other request must have a result. */
export const REVERTING_ID_MIN = 1_000
/** The number of calls in a batch of `realCalls`, and the number among which one reverts. */
const BATCH_CALLS = 10
const CALLS_PER_REVERT = 10

/** What requests can refer to. */
export interface Targets extends World {
  readonly pools: readonly Hex[]
  /** The numbers of the newest full blocks. */
  readonly blocks: readonly number[]
  /** The hashes of their transactions, and of those of the last one. */
  readonly transactions: readonly Hex[]
  readonly newest?: readonly Hex[]
  readonly headHash?: Hex
}

type Request = readonly [method: string, ...params: unknown[]]

interface Kind<T = Targets> {
  /** The number of requests in a round of scale 1, which takes geth a tenth of a second or more. */
  readonly count: number
  /** The number of requests among 1,000 of the mix. */
  readonly share: number
  draw(prng: Prng, targets: T): Request
}

const TRANSFER = toEventSelector('Transfer(address,address,uint256)')
const SWAP = toEventSelector('Swap(address,address,int256,int256,uint160,uint128,int24)')

export const CALL_TRACER = { tracer: 'callTracer' }

const CALLS = {
  balanceOf: { count: 800, share: 310, draw: (prng, targets) => call(drawBalanceOf(prng, targets)) },
  multicall20: { count: 120, share: 70, draw: balances(20) },
  multicall100: { count: 40, share: 30, draw: balances(100) },
  multicall1000: { count: 5, share: 3, draw: balances(1_000) },
  quoteSmall: {
    count: 200,
    share: 80,
    draw: (prng, targets) => call(quote(targets, swap(prng, 10, 10_000))),
  },
  quoteLarge: {
    count: 50,
    share: 15,
    draw: (prng, targets) => call(quote(targets, swap(prng, 100_000, 300_000))),
  },
  quotes16: {
    count: 4,
    share: 1,
    draw: (prng, targets) =>
      call(
        multicall(
          targets,
          times(16, () => quote(targets, swap(prng, 50_000, 300_000))),
        ),
      ),
  },
  arithmetic: {
    count: 2,
    share: 0,
    draw: (prng, targets) => call(arithmetic(targets, below(prng, 2 ** 32), 2_200)),
  },
} satisfies Record<string, Kind<World>>

/** The kinds that run the EVM. */
const EXECUTING = {
  ...CALLS,
  estimateSwap: {
    count: 60,
    share: 10,
    draw(prng, targets) {
      const from = prng.pick(targets.traders)
      return ['eth_estimateGas', { from, ...swapV3(targets, swap(prng, 1, 8_000), from) }, 'latest']
    },
  },
  traceTransaction: {
    count: 10,
    share: 6,
    draw: (prng, { transactions }) => ['debug_traceTransaction', prng.pick(transactions), CALL_TRACER],
  },
  callTracer: { count: 2, share: 2, draw: ofBlock('debug_traceBlockByNumber', CALL_TRACER) },
  prestateTracer: {
    count: 1,
    share: 0,
    draw: ofBlock('debug_traceBlockByNumber', { tracer: 'prestateTracer' }),
  },
} satisfies Record<string, Kind>

const READING = {
  constant: {
    count: 1_200,
    share: 168,
    draw: (prng) => [prng.chance(2 / 3) ? 'eth_blockNumber' : 'eth_chainId'],
  },
  balance: {
    count: 1_200,
    share: 62,
    draw: (prng, { holders }) => ['eth_getBalance', holder(below(prng, holders)), 'latest'],
  },
  block: { count: 40, share: 12, draw: ofBlock('eth_getBlockByNumber', true) },
  blockHashes: { count: 200, share: 34, draw: ofBlock('eth_getBlockByNumber', false) },
  blockReceipts: { count: 16, share: 5, draw: ofBlock('eth_getBlockReceipts') },
  receipt: {
    count: 600,
    share: 124,
    draw: (prng, { transactions }) => ['eth_getTransactionReceipt', prng.pick(transactions)],
  },
  transaction: {
    count: 600,
    share: 42,
    draw: (prng, { transactions }) => ['eth_getTransactionByHash', prng.pick(transactions)],
  },
  logsToken: {
    count: 10,
    share: 18,
    draw: logs(10, (prng) => ({ address: token(skewed(prng, MARKETS + 1)), topics: [TRANSFER] })),
  },
  logsWidePool: {
    count: 2,
    share: 1,
    draw: logs(WIDE_BLOCKS, (prng, { pools }) => ({ address: prng.pick(pools), topics: [SWAP] })),
  },
  logsWideWallet: {
    count: 12,
    share: 7,
    draw: logs(WIDE_BLOCKS, (prng, { contracts }) => ({
      address: contracts.helper,
      topics: [TRANSFER, `0x${word(below(prng, NOISE_SENDERS))}`],
    })),
  },
} satisfies Record<string, Kind>

const KINDS = { ...EXECUTING, ...READING }

export interface Source {
  readonly prng: Prng
  readonly targets: Targets
}

/** The mix, its `eth_call`s alone in two forms, and two ways in which indexers trace the newest block. */
const COMPOSED = {
  mix: (scale, from) => drawMix(Object.values<Kind>(KINDS), scale, from).map(bodyOf),
  calls: (scale, from) => drawCalls(scale, from).map(call).map(bodyOf),
  realCalls: drawRealCalls,
  eachTransaction: (_, { targets }) =>
    (targets.newest ?? []).map((hash) => bodyOf(['debug_traceTransaction', hash, CALL_TRACER])),
  fiveIndexers: (_, { targets }) =>
    times(5, () =>
      bodyOf(['debug_traceBlockByNumber', quantity(targets.blocks.at(-1) as number), CALL_TRACER]),
    ),
} satisfies Record<string, (scale: number, from: Source) => string[]>

export type Load = keyof typeof KINDS | keyof typeof COMPOSED
export const LOADS = [...Object.keys(COMPOSED), ...Object.keys(KINDS)] as readonly Load[]

/** Returns whether a load has the calls of the mix, which are 509 in a round of scale 1. */
export function hasMixCalls(load: Load): boolean {
  return load === 'mix' || load === 'calls' || load === 'realCalls'
}

/** Returns whether a load reads blocks from before the feed, which a replica has to backfill. */
export function needsHistory(load: Load): boolean {
  return load === 'mix' || load.startsWith('logs')
}

/**
 * Draws the request bodies of one round. The mix has exactly its shares, in random order.
 *
 * @param scale the length of the round. The mix has a multiple of 1,000 requests.
 */
export function drawRequests(load: Load, scale: number, from: Source): string[] {
  if (load in COMPOSED) return COMPOSED[load as keyof typeof COMPOSED](scale, from)
  const { count, draw } = KINDS[load as keyof typeof KINDS]
  return times(Math.ceil(count * scale), () => bodyOf(draw(from.prng, from.targets)))
}

/** Draws the `eth_call`s among `scale` thousand requests of the mix, in random order. */
export function drawCalls(scale: number, from: { readonly prng: Prng; readonly targets: World }): Call[] {
  return drawMix(Object.values<Kind<World>>(CALLS), scale, from).map(([, input]) => input as Call)
}

export function bodyOf([method, ...params]: Request): string {
  return JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
}

/**
 * Draws the calls of the mix as programs send them. Each has a sender and names the head by its hash, half of them
 * are in batches, and every tenth is replaced by a transfer that reverts.
 */
function drawRealCalls(scale: number, from: Source): string[] {
  const { prng, targets } = from
  const block = { blockHash: targets.headHash ?? assert.fail('the hash of the head is unknown') }
  const drawHolder = (): Hex => holder(below(prng, targets.holders))

  const requests = drawCalls(scale, from).map((drawn, i) => {
    const reverts = i % CALLS_PER_REVERT === 0
    const input = reverts ? transfer(skewed(prng, TOKENS), drawHolder(), 2n ** 200n) : drawn
    const id = (reverts ? REVERTING_ID_MIN : 1) + (i % BATCH_CALLS)
    return { jsonrpc: '2.0', id, method: 'eth_call', params: [{ from: drawHolder(), ...input }, block] }
  })

  const batchCount = Math.round(requests.length / 2 / BATCH_CALLS)
  const batches = times(batchCount, () => requests.splice(0, BATCH_CALLS))
  return shuffled([...batches, ...requests], prng).map((body) => JSON.stringify(body))
}

function drawMix<T>(
  kinds: readonly Kind<T>[],
  scale: number,
  { prng, targets }: { readonly prng: Prng; readonly targets: T },
): Request[] {
  const requests = kinds.flatMap((kind) =>
    times(kind.share * Math.ceil(scale), () => kind.draw(prng, targets)),
  )
  return shuffled(requests, prng)
}

function shuffled<T>(items: readonly T[], prng: Prng): T[] {
  return items
    .map((item) => ({ item, place: prng.unit() }))
    .sort((a, b) => a.place - b.place)
    .map(({ item }) => item)
}

function call(input: Call): Request {
  return ['eth_call', input, 'latest']
}

function swap(prng: Prng, low: number, high: number) {
  return { route: route(prng), amount: amount(prng, low, high) }
}

/** A fifth of the owners have no balance. */
export function drawBalanceOf(prng: Prng, world: World): Call {
  const index = skewed(prng, TOKENS)
  return balanceOf(index, holder(below(prng, holdersOf(world, index) * 1.25)))
}

function balances(count: number): Kind<World>['draw'] {
  return (prng, targets) =>
    call(
      multicall(
        targets,
        times(count, () => drawBalanceOf(prng, targets)),
      ),
    )
}

function ofBlock(method: string, ...params: readonly unknown[]): Kind['draw'] {
  return (prng, { blocks }) => [method, quantity(prng.pick(blocks)), ...params]
}

function logs(range: number, filter: (prng: Prng, targets: Targets) => object): Kind['draw'] {
  return (prng, targets) => {
    const last = prng.pick(targets.blocks)
    return [
      'eth_getLogs',
      { fromBlock: quantity(last - range + 1), toBlock: quantity(last), ...filter(prng, targets) },
    ]
  }
}

function quantity(value: number): Hex {
  return `0x${value.toString(16)}`
}

function times<T>(count: number, make: () => T): T[] {
  return Array.from({ length: count }, make)
}
