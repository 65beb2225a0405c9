/**
 * A chain with every kind of old state: Uniswap, withdrawals, delegations that are set and cleared, and before Cancun
 * contracts that are destroyed with storage which that block does not touch, some to be created again at once.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { getContractAddress } from 'viem'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { fetchArtifacts } from '#test/bench/workload/artifacts.ts'
import { balanceOf, quote, word } from '#test/bench/workload/calls.ts'
import { ChainBuilder } from '#test/bench/workload/chain.ts'
import { writeGenesis } from '#test/bench/workload/genesis.ts'
import { amount, below, holder, MARKETS, route } from '#test/bench/workload/world.ts'
import { type Alloc, type BuiltBlock, Devnet, genesisJson, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import type { Json, NodeSettings } from '#test/e2e/geth/node.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'

/** Stores the second word of its input under the first, or destroys itself if it has no input. */
const VAULT = '3615600d5760203560003555005b33ff'
/** Writes the slots 1 and 2, and deploys a vault. */
const VAULT_INIT: Hex = `0x4360015561beef6002556f${VAULT}60005260106010f3`
/** Runs CREATE2 with the first word of its input as the salt, and the rest as the code. */
const FACTORY = {
  address: `0x${'fa'.repeat(20)}`,
  code: '0x366000600037600051602036036020' + '6000f500',
} as const
/** Returns a zero byte and the hash of the block 200 before this one. */
const OLD_HASH = '0x60c843034060015260216000f3'
const VAULTS = 12
const FINALITY_LAG = 4
const BLOCK_MS = 500

export type Read = readonly [method: string, params: readonly unknown[]]

/** This archive has no old tries, so it cannot list the storage of a destroyed contract. */
export const PATH_ARCHIVE = { scheme: 'path', args: ['--history.state', '0', '--maxpeers', '5'] } as const

export interface ChainOptions {
  readonly nodes: readonly Partial<Pick<NodeSettings, 'scheme' | 'kind' | 'args'>>[]
  /** The number of the first block after Shanghai, which has all forks up to Osaka. */
  readonly cancunAt: number
  /** Adds a fork that geth ignores and reth reports, so that a master beside reth has no rules. */
  readonly hasUnknownFork?: boolean
  /** Whether destroyed contracts are created again. */
  readonly recreates?: boolean
  readonly holders?: number
  readonly traders?: number
}

export class HistoryChain {
  readonly net: Devnet
  /** All blocks from block 1 on. */
  readonly blocks: BuiltBlock[] = []
  readonly builder: ChainBuilder
  pools: readonly Hex[] = []
  /** The share of new blocks that change a delegation. */
  delegationChance = 0.1

  readonly #owner = new Wallet('vault owner')
  readonly delegator = new Wallet('delegator')
  readonly #prng = createPrng('history')
  readonly #alive = new Set<number>()
  #withdrawals = 0
  readonly #recreates: boolean

  private constructor(dir: string, { holders = 300, traders = 20, recreates = false }: ChainOptions) {
    this.builder = new ChainBuilder(holders, traders)
    this.#recreates = recreates
    this.net = Devnet.open(dir)
  }

  /**
   * Starts the nodes in an empty directory, and deploys Uniswap. The first node builds the blocks.
   */
  static async start(dir: string, options: ChainOptions): Promise<HistoryChain> {
    const chain = new HistoryChain(dir, options)
    const { net, builder } = chain
    const artifacts = await fetchArtifacts(join(dir, 'packages'))

    const alloc: Alloc = {
      ...fund(chain.#owner, chain.delegator),
      [FACTORY.address]: { balance: '0x0', code: FACTORY.code },
    }
    // A path archive indexes its history only if its head is less than six hours old.
    const genesis: Json = {
      ...genesisJson(alloc),
      timestamp: toHex(Math.floor(Date.now() / 1_000) - 5 * 3_600),
    }
    net.cancunTime = options.cancunAt === 0 ? 0 : Number(genesis['timestamp']) + 12 * options.cancunAt
    const times = ['cancun', 'prague', 'osaka', ...(options.hasUnknownFork ? ['mystery'] : [])].map(
      (fork) => [`${fork}Time`, net.cancunTime],
    )
    genesis['config'] = { ...(genesis['config'] as Json), ...Object.fromEntries(times) }
    await writeGenesis(net.genesisFile, { world: builder.world, artifacts }, genesis)

    for (const node of options.nodes) await net.addNode(node)
    chain.pools = await builder.deploy(net, artifacts)
    chain.blocks.push(...builder.setupBlocks)
    return chain
  }

  get head(): number {
    return this.blocks.length
  }

  /** Adds blocks with this many swaps and transfers each. */
  async grow(count: number, transactions = 1): Promise<void> {
    for (let i = 0; i < count; i++) {
      const isShanghai = (this.blocks.at(-1) as BuiltBlock).timestamp + 12 < this.net.cancunTime
      const special = await (isShanghai ? this.#changeVault() : this.#changeDelegation())
      const txs = [...special, ...(await this.builder.signTraffic(transactions))]

      const index = toHex(this.#withdrawals++)
      const address = holder(below(this.#prng, 2 * this.builder.world.holders))
      const withdrawals = [{ index, validatorIndex: index, address, amount: toHex(1 + this.head) }]
      const finalized = this.blocks.at(-FINALITY_LAG)?.hash
      this.blocks.push(await this.net.produce({ txs, withdrawals, safe: finalized, finalized }))
    }
  }

  /** Adds blocks until a task has ended, as a snapshot needs that waits for finality. */
  async growDuring<T>(task: Promise<T>): Promise<T> {
    const ended = task.then(
      () => true,
      () => true,
    )
    while (!(await Promise.race([ended, sleep(BLOCK_MS, false)]))) await this.grow(1)
    return task
  }

  /** Draws a read of the state after a block, a call there, or a trace of a transaction of its child. */
  draw(prng: Prng, number: number, kinds: 'reads' | 'all'): Read {
    const { world } = this.builder
    const at = toHex(number)
    const vault = vaultAt(below(prng, VAULTS))
    const account = prng.pick([
      holder(below(prng, 2 * this.builder.world.holders)),
      prng.pick(world.traders),
      this.delegator.address,
      vault,
    ])
    const swap = quote(world, { route: route(prng), amount: amount(prng, 1, 8_000) })
    const hasMarkets = number >= this.builder.setupBlocks.length

    const reads: Read[] = [
      ['eth_getBalance', [account, at]],
      ['eth_getTransactionCount', [account, at]],
      ['eth_getCode', [prng.pick([vault, this.delegator.address]), at]],
      ['eth_getStorageAt', [vault, toHex(1 + below(prng, 5)), at]],
      ['eth_getStorageAt', [vault, toHex(1 + below(prng, 2)), at]],
      ['eth_getStorageAt', [prng.pick(this.pools), toHex(below(prng, 5)), at]],
    ]
    const calls: Read[] = [
      ['eth_call', [balanceOf(below(prng, MARKETS + 1), prng.pick(world.traders)), at]],
      ['eth_call', [hasMarkets ? swap : { data: OLD_HASH }, at]],
      ['eth_call', [{ data: OLD_HASH }, at]],
      ['eth_estimateGas', [{ from: this.#owner.address, to: vault, data: `0x${word(1)}${word(7)}` }, at]],
      [
        'debug_traceBlockByNumber',
        [toHex(Math.min(number + 1, this.head)), { tracer: prng.pick(['callTracer', 'prestateTracer']) }],
      ],
    ]
    return prng.pick(kinds === 'all' ? [...reads, ...calls] : reads)
  }

  /** Now and then creates, writes or destroys a vault. It may create one again, even in that block. */
  async #changeVault(): Promise<Hex[]> {
    const prng = this.#prng
    if (!prng.chance(0.4)) return []

    const salt = below(prng, VAULTS)
    const to = vaultAt(salt)
    const send = (request: { to: Hex; data?: Hex }) => this.#owner.sign({ ...request, gas: 300_000n })
    const create = () => send({ to: FACTORY.address, data: `0x${word(salt)}${VAULT_INIT.slice(2)}` })
    if (!this.#alive.has(salt)) {
      this.#alive.add(salt)
      return [await create()]
    }

    if (prng.chance(0.7))
      return [await send({ to, data: `0x${word(2 + below(prng, 4))}${word(below(prng, 4))}` })]
    if (!this.#recreates) return [await send({ to })]
    if (prng.chance(0.3)) return [await send({ to }), await create()]
    this.#alive.delete(salt)
    return [await send({ to })]
  }

  /** Now and then delegates an account to another contract, or clears its delegation. */
  async #changeDelegation(): Promise<Hex[]> {
    const prng = this.#prng
    if (!prng.chance(this.delegationChance)) return []

    const target = prng.chance(0.3) ? (`0x${'00'.repeat(20)}` as const) : holder(1_000 + this.head)
    const authorizationList = [await this.delegator.authorize(target)]
    this.delegator.nonce++
    return [
      await this.#owner.sign({ type: 'eip7702', to: this.#owner.address, authorizationList, gas: 100_000n }),
    ]
  }
}

function vaultAt(salt: number): Hex {
  const options = {
    opcode: 'CREATE2',
    from: FACTORY.address,
    salt: `0x${word(salt)}`,
    bytecode: VAULT_INIT,
  } as const
  return getContractAddress(options).toLowerCase() as Hex
}
