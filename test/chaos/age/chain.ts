/** A chain of small blocks on geth, with reorgs and finality, made as cheaply as possible. Its state stops growing early. */
import type { Prng } from '#base/lib/prng.ts'
import { holder, TOKEN } from '#test/chaos/hosts/chain.ts'
import { Devnet, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { contract, fund, Wallet } from '#test/e2e/geth/wallet.ts'

export const HOLDERS = 500
export const FINALITY_BLOCKS = 64
const FINALIZED_EVERY_BLOCKS = 16
const KEPT_BLOCKS = 256

export interface Block {
  readonly number: number
  readonly hash: Hex
  readonly timestamp: number
  /** Each transaction emits one log. */
  readonly payload: { readonly transactions: readonly Hex[] }
}

export class SmallChain {
  readonly net: Devnet
  readonly node: GethNode
  /** The newest canonical blocks. */
  readonly blocks: Block[] = []
  readonly #wallet: Wallet
  readonly #prng: Prng

  static async start(prng: Prng, ends: AsyncDisposableStack): Promise<SmallChain> {
    const wallet = new Wallet('age')
    const alloc = { ...fund(wallet), [TOKEN]: { balance: '0x0', code: contract('Token').runtime } }
    const net = await Devnet.start({ alloc, nodes: 0 })
    ends.defer(() => net.stop())
    const node = await net.addNode({
      kind: 'ordinary',
      args: ['--http.api', 'eth,testing', '--nat', 'none', '--cache', '256', '--verbosity', '2'],
    })

    const chain = new SmallChain(net, node, { wallet, prng })
    const { hash, timestamp } = (await node.rpc('eth_getHeaderByNumber', 'latest')) as Record<string, Hex>
    chain.blocks.push({
      number: 0,
      hash: hash as Hex,
      timestamp: Number(timestamp),
      payload: { transactions: [] },
    })
    return chain
  }

  private constructor(net: Devnet, node: GethNode, { wallet, prng }: { wallet: Wallet; prng: Prng }) {
    this.net = net
    this.node = node
    this.#wallet = wallet
    this.#prng = prng
  }

  get head(): Block {
    return this.blocks.at(-1) as Block
  }

  /** Adds a block with up to two transactions. */
  async extend(): Promise<void> {
    const transactions: Hex[] = []
    for (let left = this.#prng.pick([0, 1, 1, 2]); left > 0; left--)
      transactions.push(
        await this.#wallet.call('Token', TOKEN, 'mint', [holder(this.#prng.between(0, HOLDERS)), 1n]),
      )
    await this.#commit(transactions)

    const finalized = this.blocks.at(-1 - FINALITY_BLOCKS)?.hash
    if (this.head.number % FINALIZED_EVERY_BLOCKS === 0)
      await this.net.setHead(this.node, this.head.hash, { safe: finalized, finalized })
  }

  /** Replaces the newest blocks with others that have the same transactions. */
  async reorg(depth: number): Promise<void> {
    const removed = this.blocks.splice(-depth)
    await this.net.setHead(this.node, this.head.hash)
    for (const { hash, payload } of removed) await this.#commit(payload.transactions, hash)
  }

  async #commit(transactions: readonly Hex[], salt = this.head.hash): Promise<void> {
    const { number, timestamp } = this.head
    const attributes = {
      timestamp: toHex(timestamp + 1),
      prevRandao: salt,
      suggestedFeeRecipient: holder(0),
      withdrawals: [],
      parentBeaconBlockRoot: salt,
    }
    const hash = (await this.node.rpc('testing_commitBlockV1', attributes, transactions, null)) as Hex

    this.blocks.push({ number: number + 1, hash, timestamp: timestamp + 1, payload: { transactions } })
    if (this.blocks.length > KEPT_BLOCKS) this.blocks.shift()
  }
}
