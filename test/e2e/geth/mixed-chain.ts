/**
 * Generates a devnet chain with advancing finality and reorgs. Each block mixes adversarial vectors with
 * ordinary transactions.
 */
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { mixture, combineVectors } from './adversarial/mixture.ts'
import { createVectors, type VectorContent } from './adversarial/vectors.ts'
import { type Alloc, type BuiltBlock, type BlockProducer, type Hex, toHex } from './devnet.ts'
import { fund, Wallet } from './wallet.ts'

export interface MixedChain {
  readonly alloc: Alloc
  readonly chain: readonly BuiltBlock[]
  /** Adds a block to the head of the devnet. */
  block(net: BlockProducer): Promise<void>
  /** Adds a block that has only these transactions. */
  blockOf(net: BlockProducer, txs: readonly Hex[]): Promise<void>
  /** Replaces the last `depth` blocks with `depth + 1` others, in a single head change. */
  reorg(net: BlockProducer, depth: number): Promise<void>
}

const SAFE_BEHIND = 4
const FINALIZED_BEHIND = 9
/** With Amsterdam's `Wallet.gasScale`, this exceeds 2^24 and leaves a reservoir for less than one slot (EIP-8037). */
const RESERVOIR_GAS = 3_370_000n

/**
 * Creates the chain generator.
 *
 * @param options.isYoung never mark a block as safe or finalized
 */
export function createMixedChain(
  seed: number | string,
  { isYoung = false, hasBlobs = true } = {},
): MixedChain {
  const prng = createPrng(seed)
  let net: BlockProducer | undefined
  const rpc = async (method: string, ...params: unknown[]): Promise<unknown> => {
    const [node] = net?.nodes ?? []
    if (node === undefined) throw new Error('the devnet has no node')
    return node.rpc(method, ...params)
  }
  const vectors = createVectors(prng.child('vectors'), async (address) =>
    Number(await rpc('eth_getTransactionCount', address, 'latest')),
  )
  const names = vectors.names.filter((name) => hasBlobs || name !== 'blobs')
  const users = createUsers(prng.child('users'))
  const chain: BuiltBlock[] = []
  const before: (() => void)[] = []
  let base: Hex | undefined
  let made = 0

  const parts = async (first: boolean): Promise<VectorContent[]> => {
    if (first) return [await vectors.setup(), await users.setup()]
    const drawn: VectorContent[] = []
    for (const name of mixture(names, prng.child(`block ${++made}`))) drawn.push(await vectors.make(name))
    return [...drawn, await users.traffic()]
  }
  const add = async (txs?: readonly Hex[]): Promise<void> => {
    base ??= ((await rpc('eth_getBlockByNumber', 'latest', false)) as { hash: Hex }).hash
    const undo = [vectors.saveNonces(), users.mark()]
    before.push(() => undo.forEach((each) => each()))
    const parent = chain.at(-1)?.hash ?? base
    if (net === undefined) throw new Error('no devnet to build the block on')
    const block = txs === undefined ? combineVectors(await parts(chain.length === 0)) : { txs }
    const marks = { safe: chain.at(-SAFE_BEHIND)?.hash, finalized: chain.at(-FINALIZED_BEHIND)?.hash }
    chain.push(await net.produce({ ...block, ...(!isYoung && marks), parent }))
  }
  return {
    alloc: { ...vectors.alloc, ...users.alloc },
    chain,
    async block(on) {
      net = on
      await add()
    },
    async blockOf(on, txs) {
      net = on
      await add(txs)
    },
    async reorg(on, depth) {
      net = on
      chain.splice(-depth)
      before.splice(-depth)[0]?.()
      for (let i = 0; i <= depth; i++) await add()
    },
  }
}

/** Generates ordinary traffic: token transfers and transactions of each type, some of which fail. */
function createUsers(prng: Prng) {
  const user = new Wallet('user')
  const sink: Hex = '0x00000000000000000000000000000000000051c4'
  let token: Hex = sink
  const makers: readonly (() => Promise<Hex>)[] = [
    () => user.sign({ to: sink, value: BigInt(prng.between(0, 9)) }),
    () => user.sign({ type: 'legacy', to: sink, value: 7n }),
    () =>
      user.sign({
        type: 'eip2930',
        to: sink,
        gas: 60_000n,
        accessList: [{ address: token, storageKeys: [word(2)] }],
      }),
    () => user.call('Token', token, 'transfer', [address(prng.between(0, 20)), BigInt(prng.between(0, 9))]),
    () =>
      user.call('Token', token, 'approve', [address(prng.between(0, 20)), BigInt(prng.between(0, 1))], {
        gas: RESERVOIR_GAS,
      }),
    () => user.call('Token', token, 'transfer', [sink, 10n ** 30n]),
    () => user.call('Token', token, 'transfer', [sink, 1n], { gas: 25_000n }),
    () => user.sign({ data: '0xfe', gas: 100_000n }),
  ]
  return {
    alloc: fund(user),
    async setup(): Promise<VectorContent> {
      const { raw, address: at } = await user.deploy('Token')
      token = at
      return { txs: [raw, await user.call('Token', at, 'mint', [user.address, 10n ** 24n])] }
    },
    async traffic(): Promise<VectorContent> {
      const txs: Hex[] = []
      for (let left = prng.between(0, 4); left > 0; left--) txs.push(await prng.pick(makers)())
      return { txs }
    },
    mark(): () => void {
      const { nonce } = user
      return () => {
        user.nonce = nonce
      }
    },
  }
}

function word(n: number): Hex {
  return `0x${n.toString(16).padStart(64, '0')}`
}
function address(n: number): Hex {
  return toHex((0xa0n << 152n) + BigInt(n))
}
