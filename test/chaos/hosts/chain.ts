/**
 * The chain that the cluster on simulated hosts follows. A geth that no fault affects builds a block every two seconds, and
 * announces it to a geth on each master's host. Every eighth head is a sibling of the previous one. Each head is
 * current for a whole block time, so a subscriber must get every block of the canonical chain.
 */
import { keccak256 } from 'viem'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import { type BlockProducer, type BuiltBlock, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { Network } from '#test/e2e/geth/network.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import type { Host } from './host.ts'

export const BLOCK_MS = 2_000
export const CLIENT_WS_PORT = 8546
/** Accounts whose balances never change. A read of each in turn never hits a cache. */
export const HOLDERS = 1_000
const REORG_EVERY = 8
const SAFE_BEHIND = 4
const FINALIZED_BEHIND = 8
/** Enough senders that a transaction's request has timed out before its sender's next turn. */
const SENDERS = 60

export const holder = (i: number): Hex => `0x${(0x1_0000 + i).toString(16).padStart(40, '0')}`
export const holding = (i: number): Hex => toHex(1_000 + i)

export class Chain {
  readonly senders = Array.from({ length: SENDERS }, (_, i) => new Wallet(`sender ${i}`))
  /** The canonical chain, without genesis. */
  readonly blocks: BuiltBlock[] = []
  /** The hashes of the transactions in `blocks`. */
  readonly included = new Set<Hex>()
  /** The builder and the masters' clients. */
  network!: Network
  #heads = 0

  static async start(builder: Host, clients: readonly Host[]): Promise<Chain> {
    const chain = new Chain()
    const holders = Array.from({ length: HOLDERS }, (_, i) => [holder(i), { balance: holding(i) }])
    chain.network = await Network.start({
      clients: clients.length,
      hosts: [builder, ...clients],
      kind: 'ordinary',
      clientArgs: [
        ...['--cache', '128', '--nat', 'none', '--verbosity', '2', '--http.api', 'eth,txpool'],
        ...['--ws', '--ws.addr', '0.0.0.0', '--ws.port', String(CLIENT_WS_PORT)],
        ...['--ws.api', 'eth,net,web3,debug,txpool'],
      ],
      blockTimeMs: BLOCK_MS,
      genesis: { fields: { timestamp: toHex(nowSeconds()) } },
      scenario: {
        alloc: { ...Object.fromEntries(holders), ...fund(...chain.senders) },
        chain: chain.blocks,
        block: (producer) => chain.#nextHead(producer),
        reorg: () => Promise.reject(new Error('this chain chooses its own reorgs')),
      },
    })
    await chain.network.block()
    chain.network.begin()
    return chain
  }

  /** Gives a transaction to the builder, as the peer-to-peer network would. */
  async broadcast(raw: unknown): Promise<void> {
    await this.network.builder.rpc('eth_sendRawTransaction', raw).catch(() => {}) // it may know it already
  }

  async #nextHead(producer: BlockProducer): Promise<BuiltBlock> {
    const index = ++this.#heads
    const replaced = index % REORG_EVERY === 0 ? this.blocks.at(-1) : undefined
    if (replaced === undefined) await this.#gatherTransactions()
    const below = this.blocks.slice(0, replaced && -1)
    const parent = below.at(-1)
    const block = await producer.produce({
      ...(parent && { parent: parent.hash }),
      timestamp: Math.max(nowSeconds(), parent?.timestamp ?? 0) + 1,
      txs: replaced === undefined ? 'pool' : transactionsOf(replaced),
      withdrawals: [
        { index: toHex(index), validatorIndex: '0x1', address: CHANGING_ACCOUNT, amount: toHex(index) },
      ],
      safe: below.at(-SAFE_BEHIND)?.hash,
      finalized: below.at(-FINALIZED_BEHIND)?.hash,
    })
    this.blocks[below.length] = block
    for (const raw of transactionsOf(block)) this.included.add(keccak256(raw))
    return block
  }

  async #gatherTransactions(): Promise<void> {
    type Pool = Record<'pending' | 'queued', Record<string, Record<string, { hash: Hex }>>>
    for (const { node } of this.network.clients) {
      const { pending, queued } = (await node.rpc('txpool_content')) as Pool
      const accounts = [...Object.values(pending), ...Object.values(queued)]
      for (const { hash } of accounts.flatMap((account) => Object.values(account)))
        await this.broadcast(await node.rpc('eth_getRawTransactionByHash', hash))
    }
  }
}

const nowSeconds = (): number => Math.floor(Date.now() / 1_000) - 1
const transactionsOf = (block: BuiltBlock): Hex[] => block.payload['transactions'] as Hex[]
