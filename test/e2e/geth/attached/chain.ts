/**
 * Generates the blocks of a long-running chain for attached clusters: payments, token transfers, slots that
 * are written and cleared, and a mixture of adversarial vectors in each block. A reorg replaces the newest
 * blocks.
 */
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { mixture, combineVectors } from '#test/e2e/geth/adversarial/mixture.ts'
import { createVectors, type VectorContent } from '#test/e2e/geth/adversarial/vectors.ts'
import type { BlockProducer, BuiltBlock, Hex } from '#test/e2e/geth/devnet.ts'
import type { Scenario } from '#test/e2e/geth/scenario.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import type { World } from './world.ts'

export interface ChainOptions {
  readonly world: World
  readonly seed: number | string
  /** Distance of the finalized block from the head. Undefined: the chain has no finality. */
  readonly finalityLag: number | undefined
  /** Payments per block. Each block has as many token transfers. */
  readonly payments: number
}

const STORES = 3

/** Returns the distance of the safe block from the head. */
export function safeLag(finalityLag: number): number {
  return Math.ceil(finalityLag / 2)
}

export function createAttachedScenario({ world, seed, finalityLag, payments }: ChainOptions): Scenario {
  const prng = createPrng(seed)
  const chain: BuiltBlock[] = []
  const undo: (() => void)[] = []
  let builder: BlockProducer | undefined
  let made = 0
  const rpc = async (method: string, ...params: unknown[]): Promise<unknown> => {
    const [node] = builder?.nodes ?? []
    if (node === undefined) throw new Error('the chain has no builder node')
    return node.rpc(method, ...params)
  }
  const vectors = createVectors(prng.child('vectors'), async (address) =>
    Number(await rpc('eth_getTransactionCount', address, 'latest')),
  )
  const traffic = createTraffic(world, prng.child('traffic'), payments)

  const parts = async (): Promise<VectorContent[]> => {
    if (chain.length === 0) return [await vectors.setup(), await traffic.setup()]
    const drawn: VectorContent[] = []
    // One at a time, because each vector signs with the next nonce.
    for (const name of mixture(vectors.names, prng.child(`block ${++made}`)))
      drawn.push(await vectors.make(name))
    return [...drawn, await traffic.part()]
  }
  const add = async (): Promise<BuiltBlock> => {
    if (builder === undefined) throw new Error('the chain has no builder node')
    const marks = [vectors.saveNonces(), traffic.mark()]
    undo.push(() => marks.forEach((reset) => reset()))
    const behind = (distance: number): Hex | undefined => chain.at(-distance)?.hash
    const finality =
      finalityLag === undefined ? {} : { safe: behind(safeLag(finalityLag)), finalized: behind(finalityLag) }
    const parent = chain.at(-1)?.hash ?? (await genesisHash(rpc))
    const block = await builder.produce({ ...combineVectors(await parts()), ...finality, parent })
    chain.push(block)
    return block
  }
  return {
    alloc: { ...world.alloc, ...vectors.alloc, ...traffic.alloc },
    chain,
    async block(on) {
      builder = on
      return add()
    },
    async reorg(on, depth) {
      builder = on
      chain.splice(-depth)
      undo.splice(-depth)[0]?.()
      for (let i = 0; i <= depth; i++) await add()
    },
  }
}

/**
 * Generates traffic in which half of the recipients are new, and one storage call in three clears its slots.
 */
function createTraffic(world: World, prng: Prng, payments: number) {
  const payer = new Wallet('payer')
  const store = async (i: number): Promise<Hex> => {
    const args = [BigInt(prng.between(0, world.slotsEach)), 1n, i === 0 ? 0n : BigInt(prng.between(1, 1e9))]
    return payer.call(
      'Burner',
      world.storageContract(prng.between(0, world.storageContracts - 1)),
      'store',
      args,
    )
  }
  return {
    alloc: fund(payer),
    async setup(): Promise<VectorContent> {
      return { txs: [await payer.call('Token', world.token, 'mint', [payer.address, 10n ** 24n])] }
    },
    async part(): Promise<VectorContent> {
      const txs: Hex[] = []
      for (let i = 0; i < payments; i++) {
        const to = world.holder(prng.between(0, 2 * world.holders))
        txs.push(await payer.sign({ to, value: 1n }))
        txs.push(await payer.call('Token', world.token, 'transfer', [to, 1n]))
      }
      for (let i = 0; i < STORES; i++) txs.push(await store(i))
      return { txs }
    },
    mark(): () => void {
      const { nonce } = payer
      return () => {
        payer.nonce = nonce
      }
    },
  }
}

async function genesisHash(rpc: (method: string, ...params: unknown[]) => Promise<unknown>): Promise<Hex> {
  return ((await rpc('eth_getBlockByNumber', '0x0', false)) as { hash: Hex }).hash
}
