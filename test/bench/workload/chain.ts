/** Builds the workload's chain on a geth: deploys the contracts, fills the markets, and produces blocks of traffic. */
import { getContractAddress, toFunctionSelector } from 'viem'
import type { Hex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { BuildOptions, BuiltBlock, Devnet } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { type TransactionRequest, Wallet } from '#test/e2e/geth/wallet.ts'
import type { Artifacts } from './artifacts.ts'
import { type Call, NEVER, noise, swapV2, swapV3, transfer, words } from './calls.ts'
import {
  amount,
  below,
  CONTRACTS,
  type Contracts,
  holder,
  MARKETS,
  POOL_FEE,
  route,
  skewed,
  token,
  type World,
} from './world.ts'

const TRADERS = 1_000
/** Each pool gets this many batches of 50 positions, and so 400 initialised ticks. */
const POSITION_BATCHES = 4
const TICK_SPACING = 60
/** Just below the cap of EIP-7825. */
const SETUP_GAS = 16_000_000n

export class ChainBuilder {
  readonly world: World
  /** The blocks that `deploy` has produced. */
  readonly setupBlocks: BuiltBlock[] = []
  readonly #deployer = new Wallet('deployer')
  readonly #traders: readonly Wallet[]
  readonly #prng = createPrng('traffic')

  constructor(holders: number, traders = TRADERS) {
    this.#traders = [
      this.#deployer,
      ...Array.from({ length: traders - 1 }, (_, i) => new Wallet(`trader ${i}`)),
    ]

    const from = this.#deployer.address
    const addresses = CONTRACTS.map((name, nonce) => [
      name,
      getContractAddress({ from, nonce: BigInt(nonce) }).toLowerCase(),
    ])
    const contracts = Object.fromEntries(addresses) as Contracts
    this.world = { holders, contracts, traders: this.#traders.map(({ address }) => address) }
  }

  /** Deploys the contracts and creates the markets. Returns the addresses of the V3 pools. */
  async deploy(net: Devnet, { creation }: Artifacts): Promise<Hex[]> {
    const { helper, v2Factory, v2Router, v3Factory } = this.world.contracts
    const send = async (...requests: readonly TransactionRequest[]): Promise<void> => {
      const txs = await Promise.all(
        requests.map((request) => this.#deployer.sign({ gas: SETUP_GAS, ...request })),
      )
      this.setupBlocks.push(await produce(net, txs))
    }
    // Token 0 stands in for WETH.
    const constructorArguments: Partial<Record<keyof Contracts, string>> = {
      v2Factory: words(0),
      v2Router: words(v2Factory, token(0)),
      v3Router: words(v3Factory, token(0)),
      quoter: words(v3Factory, token(0)),
    }
    await send(
      ...CONTRACTS.map((name) => ({ data: `${creation[name]}${constructorArguments[name] ?? ''}` as const })),
    )

    const pools: Hex[] = []
    for (let i = 1; i <= MARKETS; i++) {
      const pair = [token(0), token(i)]
      const addLiquidity = 'addLiquidity(address,address,uint256,uint256,uint256,uint256,address,uint256)'
      await send(
        staticCall(v2Router, addLiquidity, [
          ...pair,
          10n ** 25n,
          10n ** 25n,
          0,
          0,
          this.#deployer.address,
          NEVER,
        ]),
        staticCall(v3Factory, 'createPool(address,address,uint24)', [...pair, POOL_FEE]),
      )
      const getPool = staticCall(v3Factory, 'getPool(address,address,uint24)', [...pair, POOL_FEE])
      const pool: Hex = `0x${((await nodeOf(net).rpc('eth_call', getPool, 'latest')) as Hex).slice(-40)}`
      const seed = 'seed(address,int24,int24,int24,uint128)'
      await send(
        staticCall(pool, 'initialize(uint160)', [2n ** 96n]),
        staticCall(pool, 'increaseObservationCardinalityNext(uint16)', [100]),
        ...Array.from({ length: POSITION_BATCHES }, (_, batch) =>
          staticCall(helper, seed, [pool, 1 + 50 * batch, 50, TICK_SPACING, 10n ** 22n]),
        ),
      )
      pools.push(pool)
    }
    return pools
  }

  /** Reads the traders' nonces, to continue a chain that another builder has begun. */
  async resume(net: Devnet): Promise<void> {
    for (const trader of this.#traders)
      trader.nonce = Number(await nodeOf(net).rpc('eth_getTransactionCount', trader.address, 'latest'))
  }

  /** Produces a block of 10 transactions and about 330 logs, which is a cheap way to a long history. */
  async produceLight(net: Devnet): Promise<BuiltBlock> {
    const txs = await this.signTraffic(9)
    return produce(net, [...txs, await this.signLogs(300, 2_000_000n)])
  }

  /** Produces a block of 200 transactions, with about 17 M gas and 500 logs. */
  async produceFull(net: Devnet, overrides: TransactionRequest = {}): Promise<BuiltBlock> {
    return produce(net, await this.signTraffic(200, overrides))
  }

  /** Signs the transactions of the next block. `overrides` apply to each of them. */
  signTraffic(count: number, overrides: TransactionRequest = {}): Promise<Hex[]> {
    return Promise.all(
      Array.from({ length: count }, () =>
        this.#prng.pick(this.#traders).sign({ ...this.#drawTransaction(), ...overrides }),
      ),
    )
  }

  /** Signs a transaction that only emits `count` Transfer logs, as airdrop spam does. */
  signLogs(count: number, gas = SETUP_GAS): Promise<Hex> {
    return this.#deployer.sign({ ...noise(this.world, below(this.#prng, 2 ** 32), count), gas })
  }

  /** A quarter each are payments and token transfers, a fifth are V2 swaps, and the rest V3 swaps. */
  #drawTransaction(): TransactionRequest {
    const prng = this.#prng
    const recipient = holder(below(prng, this.world.holders * 1.1))
    const kind = prng.unit()
    if (kind < 0.25) return { to: recipient, value: amount(prng, 0.01, 1) }
    if (kind < 0.5) return { ...transfer(skewed(prng, MARKETS + 1), recipient, amount(prng, 1, 8_000)) }
    const swap = { route: route(prng), amount: amount(prng, 1, 8_000) }
    return { ...(kind < 0.7 ? swapV2 : swapV3)(this.world, swap, recipient) }
  }
}

/** Encodes a call whose parameters all have static types. */
function staticCall(
  to: Hex,
  signature: string,
  values: readonly (number | bigint | Hex)[],
): Call & TransactionRequest {
  return { to, data: `${toFunctionSelector(signature)}${words(...values)}` }
}

/** @throws if a transaction fails, because it would make the block cheaper than intended */
export async function produce(
  net: Devnet,
  txs: readonly Hex[],
  options: BuildOptions = {},
): Promise<BuiltBlock> {
  const block = await net.produce({ ...options, txs })
  const receipts = (await nodeOf(net).rpc('eth_getBlockReceipts', block.hash)) as { status: Hex }[]
  const failed = receipts.findIndex(({ status }) => status !== '0x1')
  if (failed >= 0) throw new Error(`transaction ${failed} of block ${block.number} failed`)
  return block
}

function nodeOf(net: Devnet): GethNode {
  return net.nodes[0] as GethNode
}
