/**
 * The chain of the scale benchmark: its start block, and executable blocks with true roots. A block changes as many
 * accounts and slots as one of profile M1. They are drawn from the whole state, so hardly any is in the page cache,
 * which makes it a worse case than mainnet.
 */
import { type Block, type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import {
  ommersHash,
  receiptsRootAndBloom,
  transactionsRoot,
  withdrawalsRoot,
} from '#ethereum/chain/block/roots.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import type { TrieReader } from '#ethereum/chain/trie/rows.ts'
import { stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { frameOf } from '#ethereum/evm/block/derive-block.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { concatBytes, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { stateAfter } from '#store/branch-view.ts'
import type { StoreView } from '#store/store-view.ts'
import { firstHeader } from '#test/bench/m1/blocks.ts'
import { CHAIN_ID } from '#test/bench/m1/preload.ts'
import { record, recordsOf } from '#test/bench/m1/replica.ts'
import { addressOf, drawContract, keyOfSlot, NONCE, type Shape } from './state.ts'

const CALLS = 300
const SLOTS_PER_CALL = 3
const PAYMENTS = 160
const NEW_SLOTS_SHARE = 0.38
const FORKS = 'homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin london'
const CONFIG = {
  chainId: Number(CHAIN_ID),
  ...Object.fromEntries(FORKS.split(' ').map((fork) => [`${fork}Block`, 0])),
  terminalTotalDifficulty: 0,
  shanghaiTime: 0,
}

export const RULES = parseChainConfig(CONFIG).rulesAt(1, 1)

export function startHeader(stateRoot: Uint8Array): Header {
  return headerFromFields({ ...firstHeader(), stateRoot })
}

/** Encodes the records that begin an attached feed: its generation, and an empty block 1 for replicas to serve. */
export function firstRecords(stateRoot: Uint8Array): Uint8Array[] {
  const header = startHeader(stateRoot)
  const generation = record({
    kind: 'generation',
    chainId: CHAIN_ID,
    genesisHash: header.hash,
    generation: 1,
    settings: {},
    base: refOf(header),
    baseHeader: header.rlp,
    baseStateRoot: toHex(stateRoot),
    startBlock: { chainConfig: JSON.stringify(CONFIG), hashesBelow: new Uint8Array(0) },
  })
  const empty = seal(childOf(header, { transactions: [], senders: [] }), new MapState(), () => stateRoot)
  return [generation, ...recordsOf(empty, empty, createZstd())]
}

/** Draws a slot of the initial state. Blocks write only even slots, so an odd one always has its initial value. */
export function drawSlot(slots: number, parity: 'even' | 'odd', prng: Prng): number {
  return 2 * prng.between(0, Math.floor(slots / 2) - 1) + (parity === 'odd' ? 1 : 0)
}

/** Builds `count` blocks on the head of a store that has a trie, and in which no account has changed yet. */
export function buildBlocks(shape: Shape, count: number, storeView: StoreView): Frame[] {
  const prng = createPrng('blocks')
  const nonces = new Map<number, bigint>()
  const frames = [] as Frame[]
  const trie = stagedRows(storeView.trieRows() as TrieReader)
  const { number } = storeView.heads.head
  while (frames.length < count) {
    const parent = frames.at(-1)?.block.header ?? (storeView.header(number) as Header)
    const block = childOf(parent, drawTransactions(shape, prng, nonces))
    const view = stateAfter(storeView.stateAt(number), frames, unpaced)
    frames.push(seal(block, view, (delta) => updateStateTrie(trie, delta)))
  }
  return frames
}

/** Executes a block, and completes its header with the results. */
function seal(block: Block, view: StateView, rootAfter: (delta: Delta) => Uint8Array): Frame {
  const executed = executeBlock(block, RULES, view)
  if (executed.kind === 'rejected') throw new Error(`cannot execute a generated block: ${executed.reason}`)
  const { root, bloom } = receiptsRootAndBloom(executed.receipts)
  const header = headerFromFields({
    ...block.header,
    gasUsed: executed.gasUsed,
    receiptsRoot: root,
    logsBloom: bloom,
    stateRoot: rootAfter(executed.delta),
  })
  return frameOf({ ...block, header }, executed, { view, source: 'execute' })
}

function childOf(parent: Header, body: Pick<Block, 'transactions' | 'senders'>): Block {
  const header = headerFromFields({
    ...parent,
    parentHash: parent.hash,
    number: parent.number + 1,
    timestamp: parent.timestamp + 12,
    ommersHash: ommersHash([]),
    transactionsRoot: transactionsRoot(body.transactions),
    withdrawalsRoot: withdrawalsRoot([]),
  })
  return { ...body, header, ommers: [], withdrawals: [] }
}

/** The signatures are placeholders, because a block carries its senders. */
function drawTransactions(shape: Shape, prng: Prng, nonces: Map<number, bigint>) {
  const anyone = (): number => prng.between(shape.contracts, shape.accounts - 1)
  const call = () => {
    const { account, slots } = drawContract(shape, prng)
    const keys = Array.from({ length: SLOTS_PER_CALL }, () =>
      prng.chance(NEW_SLOTS_SHARE) ? slots + prng.between(0, 2 ** 30) : drawSlot(slots, 'even', prng),
    )
    return { to: account, wei: 0n, data: concatBytes(...keys.map(keyOfSlot)) }
  }
  const senders = Array.from({ length: CALLS + PAYMENTS }, anyone)
  const transactions = senders.map((from, i) => {
    const { to, wei, data } = i < CALLS ? call() : { to: anyone(), wei: 1n, data: new Uint8Array(0) }
    const nonce = nonces.get(from) ?? NONCE
    nonces.set(from, nonce + 1n)
    const signature = [27n, BigInt(1 + from), 1n].map(rlpOf)
    const fields = [rlpOf(nonce), rlpOf(10n), rlpOf(200_000n), addressOf(to), rlpOf(wei), data]
    return decodeTransaction(encodeRlp([...fields, ...signature]))
  })
  return { transactions, senders: senders.map(addressOf) }
}
