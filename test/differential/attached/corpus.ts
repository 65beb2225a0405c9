/**
 * The corpus of chain objects from which requests are generated. Hot objects occur in blocks since the
 * cluster started, so the feed has delivered them. Cold objects date from genesis, and only a node has them.
 */
import type { Hex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { World } from '#test/e2e/geth/attached/world.ts'
import { callData } from '#test/e2e/geth/wallet.ts'
import { resultsOf } from '#test/support/json-rpc.ts'
import type { Facts } from '#test/differential/facts.ts'
import type { BlockId } from '#test/e2e/geth/attached/rig.ts'

export interface Corpus {
  /** The latest head that the cluster has reported. */
  readonly head: BlockId
  /** The oldest block to request. */
  readonly lowest: number
  /** Reads the blocks up to this head of the cluster. */
  learn(head: BlockId): Promise<void>
  /** Returns a sample of hot and cold objects, in the form that the request generators take. */
  facts(prng: Prng): Facts
  /** Picks a contract and one of its storage slots. */
  slot(prng: Prng): readonly [contract: Hex, slot: Hex]
  /** Picks a block on the head's branch, or sometimes one that was reorged out. */
  hash(prng: Prng, lowest: number): Hex
}

export interface Branches {
  ancestor(head: Hex, number: number): Hex | undefined
}

interface Block {
  readonly miner: Hex
  readonly transactions: readonly { hash: Hex; from: Hex; to: Hex | null; input: Hex }[]
}
interface Receipt {
  readonly contractAddress: Hex | null
  readonly logs: readonly { readonly address: Hex; readonly topics: readonly Hex[] }[]
}

const SIDE_SHARE = 0.05
/** Reorged blocks are requested only while their numbers cannot be finalized yet. */
const SIDE_BLOCKS = 8
const SAMPLES = 5
const INPUT_CHARACTERS_MAX = 1_000

export function createCorpus(options: {
  readonly world: World
  readonly branches: Branches
  readonly twin: string
  readonly first: BlockId
  /** How many blocks below the first head are requested too. */
  readonly older: number
}): Corpus {
  const { world, branches, twin } = options
  const lowest = Math.max(1, options.first.number - options.older)
  const hot = { addresses: [] as Hex[], contracts: [] as Hex[], topics: [] as Hex[], inputs: [] as Hex[] }
  const transactions: Hex[] = []
  const read = new Map<Hex, number>()
  let head = options.first
  let reading: Promise<void> = Promise.resolve()

  const readBlock = async (hash: Hex): Promise<void> => {
    const at = { blockHash: hash }
    const [block, receipts] = (await resultsOf(twin, [
      ['eth_getBlockByHash', [hash, true]],
      ['eth_getBlockReceipts', [at]],
    ])) as [Block, Receipt[]]
    hot.addresses.push(block.miner)
    for (const { hash: transaction, from, to, input } of block.transactions) {
      transactions.push(transaction)
      hot.addresses.push(from, to ?? from)
      if (input.length > 2 && input.length < INPUT_CHARACTERS_MAX) hot.inputs.push(input)
      if (input.length > 2 && to !== null) hot.contracts.push(to)
    }
    for (const { contractAddress, logs } of receipts) {
      if (contractAddress !== null) hot.contracts.push(contractAddress)
      for (const { address, topics } of logs) {
        hot.contracts.push(address)
        hot.topics.push(...topics)
      }
    }
  }
  const readUpTo = async (newest: BlockId): Promise<void> => {
    for (let number = newest.number; number >= lowest; number--) {
      const hash = branches.ancestor(newest.hash, number)
      if (hash === undefined || read.has(hash)) return
      read.set(hash, number)
      await readBlock(hash)
    }
  }
  const cold = (prng: Prng): Hex => world.holder(prng.between(0, Math.floor(world.holders * 1.2)))
  /** Picks an item, half of the time from the latest blocks. */
  const recent = (prng: Prng, from: readonly Hex[], otherwise: Hex): Hex =>
    from.length === 0 ? otherwise : prng.pick(prng.chance(0.5) ? from.slice(-100) : from)
  const several = (make: () => Hex): Hex[] => Array.from({ length: SAMPLES }, make)

  return {
    get head() {
      return head
    },
    lowest,
    learn(newest) {
      if (newest.hash === head.hash && read.has(newest.hash)) return reading
      head = newest
      reading = reading.then(() => readUpTo(newest))
      return reading
    },
    facts(prng) {
      const addresses = [
        ...several(() => recent(prng, hot.addresses, cold(prng))),
        ...several(() => cold(prng)),
      ]
      const storageContract = world.storageContract(prng.between(0, world.storageContracts - 1))
      const reads = BigInt(prng.between(1, 40))
      return {
        blocks: [...read.keys()],
        sides: [],
        transactions,
        topics: hot.topics,
        addresses: [...addresses, storageContract, world.token],
        contracts: [storageContract, world.token, world.token, recent(prng, hot.contracts, storageContract)],
        callData: [
          ...addresses.map((each) => callData('Token', 'balanceOf', [each])),
          callData('Token', 'transfer', [prng.pick(addresses), 1n]),
          callData('Burner', 'sloadLoop', [BigInt(prng.between(0, world.slotsEach)), reads]),
          callData('Burner', 'store', [BigInt(prng.between(0, world.slotsEach)), 2n, 0n]),
          recent(prng, hot.inputs, '0x'),
        ],
      }
    },
    slot(prng) {
      if (prng.chance(0.5))
        return [
          world.token,
          world.balanceSlot(prng.chance(0.5) ? cold(prng) : recent(prng, hot.addresses, cold(prng))),
        ]
      const slot = world.storageSlot(prng.between(0, Math.floor(world.slotsEach * 1.2)))
      return [world.storageContract(prng.between(0, world.storageContracts - 1)), slot]
    },
    hash(prng, from) {
      const sides = [...read].filter(
        ([hash, number]) =>
          number > head.number - SIDE_BLOCKS && branches.ancestor(head.hash, number) !== hash,
      )
      if (sides.length > 0 && prng.chance(SIDE_SHARE)) return prng.pick(sides)[0]
      return branches.ancestor(head.hash, prng.between(from, head.number)) ?? head.hash
    },
  }
}
