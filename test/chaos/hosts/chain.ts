/**
 * The chain that a cluster on simulated hosts follows. A geth that no fault affects builds a block every two seconds, and
 * announces it to a geth on each master's host. Every eighth head is a reorg, by default to a sibling of the previous one.
 * Each head is current for a whole block time, so a subscriber must get every block of the canonical chain.
 */
import { keccak256 } from 'viem'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import { type BlockProducer, type BuiltBlock, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { Network } from '#test/e2e/geth/network.ts'
import { contract, fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import type { Host } from './host.ts'

export const BLOCK_MS = 2_000
export const CLIENT_WS_PORT = 8546
/** Accounts whose balances never change. A read of each in turn never hits a cache. */
export const HOLDERS = 1_000
export const TOKEN: Hex = `0x${'70'.repeat(20)}`
const REORG_EVERY = 8
/** How long a block waits for a node's transactions. */
const POOL_MS = 500
/** Older blocks are forgotten, so that a long run needs no more memory than a short one. */
const BLOCKS_KEPT = 8_192
/** Enough senders that a transaction's request has timed out before its sender's next turn. */
const SENDERS = 60

export const holder = (i: number): Hex => `0x${(0x1_0000 + i).toString(16).padStart(40, '0')}`
export const holding = (i: number): Hex => toHex(1_000 + i)

export interface ChainOptions {
  /** The safe block is half as far behind the head. */
  readonly finalizedBehind: number
  /**
   * The depths of successive reorgs, at most 7 and half of `finalizedBehind`. A depth of 1 leads to a sibling, and any other
   * to a branch that is one block longer.
   */
  readonly reorgDepths: readonly number[]
  /** If false, the timestamps start in the past and are 12 s apart, so that blocks may come faster than one a second. */
  readonly isRealTime: boolean
  readonly clientGeth?: string
  readonly blockTimeMs?: number
  /** Default: `HOLDERS`. */
  readonly holders?: number
}

const USUAL: ChainOptions = { finalizedBehind: 8, reorgDepths: [1], isRealTime: true }

export class Chain {
  readonly senders = Array.from({ length: SENDERS }, (_, i) => new Wallet(`sender ${i}`))
  /** The newest blocks of the canonical chain. */
  readonly blocks: BuiltBlock[] = []
  /** The hashes of the transactions in `blocks`. */
  readonly included = new Set<Hex>()
  /** The builder and the masters' nodes. */
  network!: Network
  reorgs = 0
  readonly #options: ChainOptions
  #heads = 0

  private constructor(options: ChainOptions) {
    this.#options = options
  }

  get height(): number {
    return this.blocks.at(-1)?.number ?? 0
  }

  static async start(builder: Host, clients: readonly Host[], options = USUAL): Promise<Chain> {
    const chain = new Chain(options)
    const holders = Array.from({ length: options.holders ?? HOLDERS }, (_, i) => [
      holder(i),
      { balance: holding(i) },
    ])
    chain.network = await Network.start({
      clients: clients.length,
      hosts: [builder, ...clients],
      args: ['--verbosity', '2'],
      kind: 'ordinary',
      clientGeth: options.clientGeth,
      clientArgs: [
        ...['--cache', '128', '--nat', 'none', '--verbosity', '2', '--http.api', 'eth,txpool'],
        ...['--ws', '--ws.addr', '0.0.0.0', '--ws.port', String(CLIENT_WS_PORT)],
        ...['--ws.api', 'eth,net,web3,debug,txpool'],
      ],
      blockTimeMs: options.blockTimeMs ?? BLOCK_MS,
      genesis: options.isRealTime ? { fields: { timestamp: toHex(nowSeconds()) } } : undefined,
      scenario: {
        alloc: {
          ...Object.fromEntries(holders),
          ...fund(...chain.senders),
          [TOKEN]: { balance: '0x0', code: contract('Token').runtime },
        },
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
    const { reorgDepths } = this.#options
    if (++this.#heads % REORG_EVERY !== 0) {
      await this.#gatherTransactions()
      return this.#replace(producer, 0, ['pool'])
    }
    const depth = reorgDepths[this.reorgs++ % reorgDepths.length] as number
    const moved = this.blocks.slice(-depth).map(transactionsOf)
    return this.#replace(producer, depth, depth === 1 ? moved : [[], ...moved])
  }

  /** Replaces the newest `depth` blocks with one for each of `contents`, and returns the last. */
  async #replace(
    producer: BlockProducer,
    depth: number,
    contents: readonly (readonly Hex[] | 'pool')[],
  ): Promise<BuiltBlock> {
    const { finalizedBehind, isRealTime } = this.#options
    const index = toHex(this.#heads)
    const kept = this.blocks.length - depth
    const recent = this.blocks.slice(Math.max(0, kept - finalizedBehind), kept)
    for (const txs of contents) {
      const parent = recent.at(-1)
      const block = await producer.produce({
        ...(parent && { parent: parent.hash }),
        ...(isRealTime && { timestamp: Math.max(nowSeconds(), parent?.timestamp ?? 0) + 1 }),
        txs,
        withdrawals: [{ index, validatorIndex: '0x1', address: CHANGING_ACCOUNT, amount: index }],
        safe: recent.at(-finalizedBehind / 2)?.hash,
        finalized: recent.at(-finalizedBehind)?.hash,
      })
      recent.push(block)
      for (const raw of transactionsOf(block)) this.included.add(keccak256(raw))
    }
    this.blocks.splice(kept, depth, ...recent.slice(-contents.length))
    for (const old of this.blocks.splice(0, this.blocks.length - BLOCKS_KEPT)) {
      for (const raw of transactionsOf(old)) this.included.delete(keccak256(raw))
      this.network.forgetBelow(old.number + 1)
    }
    return recent.at(-1) as BuiltBlock
  }

  async #gatherTransactions(): Promise<void> {
    type Pool = Record<'pending' | 'queued', Record<string, Record<string, { hash: Hex }>>>
    const gathered = new Set<Hex>()
    for (const { node } of this.network.clients) {
      // The node may be restarting or paused.
      const ask = (method: string, ...params: unknown[]) =>
        rpcCall(node.http, method, params, AbortSignal.timeout(POOL_MS)).then(
          ({ result }) => result ?? null,
          () => null,
        )
      const { pending = {}, queued = {} } = ((await ask('txpool_content')) ?? {}) as Partial<Pool>
      const accounts = [...Object.values(pending), ...Object.values(queued)]
      for (const { hash } of accounts.flatMap((account) => Object.values(account))) {
        if (gathered.has(hash) || this.included.has(hash)) continue
        const raw = await ask('eth_getRawTransactionByHash', hash)
        if (raw === null) continue
        gathered.add(hash)
        await this.broadcast(raw)
      }
    }
  }
}

const nowSeconds = (): number => Math.floor(Date.now() / 1_000) - 1
export const transactionsOf = (block: Pick<BuiltBlock, 'payload'>): Hex[] =>
  block.payload['transactions'] as Hex[]
