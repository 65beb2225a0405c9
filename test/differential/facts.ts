/** Collects the objects of a chain that requests can refer to: blocks, transactions, accounts and topics. */
import type { Hex } from '#base/lib/bytes.ts'
import { resultsOf } from '#test/support/json-rpc.ts'

export interface Facts {
  readonly isOpGeth?: boolean
  /** Which of the methods and tracers that only geth has are passed through. Default: none. */
  readonly forwards?: 'default' | 'all'
  /** The node's gas cap, if it is not geth's default. */
  readonly gasCap?: number | undefined
  /** Block hashes, by number. */
  readonly blocks: readonly Hex[]
  /** RLP of the same blocks. */
  readonly rawBlocks?: readonly Hex[]
  /** RLP of the newest transactions. */
  readonly rawTransactions?: readonly Hex[]
  /** Hashes of blocks that were reorged out. */
  readonly sides: readonly Hex[]
  readonly transactions: readonly Hex[]
  readonly addresses: readonly Hex[]
  /** Addresses with code at the head. */
  readonly contracts: readonly Hex[]
  readonly topics: readonly Hex[]
  readonly callData: readonly Hex[]
}

const TRANSACTIONS_MAX = 2_000
const RAW_TRANSACTIONS_MAX = 20
const CALL_DATA_MAX = 200

interface Block {
  readonly hash: Hex
  readonly miner: Hex
  readonly transactions: readonly {
    readonly hash: Hex
    readonly from: Hex
    readonly to: Hex | null
    readonly input: Hex
  }[]
}
interface Receipt {
  readonly contractAddress: Hex | null
  readonly logs: readonly { readonly address: Hex; readonly topics: readonly Hex[] }[]
}

/**
 * Reads the objects from a node. @param more additional addresses and blocks that the chain does not mention
 */
export async function readFacts(
  url: string,
  head: number,
  more: { readonly addresses: Iterable<Hex>; readonly sides: readonly Hex[] },
): Promise<Facts> {
  const numbers = Array.from({ length: head + 1 }, (_, i) => `0x${i.toString(16)}`)
  const blocks = (await resultsOf(
    url,
    numbers.map((at) => ['eth_getBlockByNumber', [at, true]]),
    50,
  )) as Block[]
  const receipts = (await resultsOf(
    url,
    numbers.map((at) => ['eth_getBlockReceipts', [at]]),
    50,
  )) as Receipt[][]
  const transactions = blocks.flatMap((block) => block.transactions)
  const addresses = new Set<Hex>(more.addresses)
  const topics = new Set<Hex>()
  for (const { miner } of blocks) addresses.add(miner)
  for (const { from, to } of transactions)
    for (const each of [from, to]) if (each !== null) addresses.add(each)
  for (const { contractAddress, logs } of receipts.flat()) {
    if (contractAddress !== null) addresses.add(contractAddress)
    for (const topic of logs.flatMap((log) => log.topics)) topics.add(topic)
  }
  const known = [...addresses]
  const codes = (await resultsOf(
    url,
    known.map((each) => ['eth_getCode', [each, 'latest']]),
  )) as Hex[]
  return {
    blocks: blocks.map(({ hash }) => hash),
    rawBlocks: (await resultsOf(
      url,
      numbers.map((at) => ['debug_getRawBlock', [at]]),
      50,
    )) as Hex[],
    rawTransactions: (await resultsOf(
      url,
      transactions.slice(-RAW_TRANSACTIONS_MAX).map(({ hash }) => ['eth_getRawTransactionByHash', [hash]]),
    )) as Hex[],
    sides: more.sides,
    transactions: transactions.slice(-TRANSACTIONS_MAX).map(({ hash }) => hash),
    addresses: known,
    contracts: known.filter((_, i) => codes[i] !== '0x'),
    topics: [...topics],
    callData: [
      ...new Set(
        transactions
          .map(({ input }) => input)
          .filter((input) => input !== '0x' && input.length < CALL_DATA_CHARACTERS),
      ),
    ].slice(-CALL_DATA_MAX),
  }
}
const CALL_DATA_CHARACTERS = 1_000
