/** Generates read requests about the blocks, transactions and accounts that the chain has recently seen. */
import type { Prng } from '#lib/prng.ts'
import type { Call, Endpoint, Request } from './endpoint.ts'

/** How far below the head the sampled blocks are. The older ones are likely to predate the feed. */
const DEPTHS = [0, 1, 2, 3, 4, 5, 6, 7, 12, 20, 32, 48, 64, 100, 250, 1_000]
const BATCH_SHARE = 0.05
const LOG_RANGE_BLOCKS = 10

interface Transaction {
  readonly hash: string
  readonly from: string
  readonly to?: string | null
  readonly input?: string
  readonly value?: string
  readonly gas?: string
  readonly transactionIndex: string
}

interface Block {
  readonly number: string
  readonly hash: string
  readonly miner: string
  readonly transactions: readonly Transaction[]
}

/** Yields requests without end, or none if the client returns no block. */
export async function* generateRequests(client: Endpoint, head: number, prng: Prng): AsyncGenerator<Request> {
  const blocks = await sampleBlocks(client, head)
  const draw = (): Call => {
    const [method, ...params] = prng.pick(callsAbout(prng.pick(blocks), prng))
    return { method, params }
  }
  while (blocks.length > 0) {
    const isBatch = prng.chance(BATCH_SHARE)
    yield { isBatch, calls: Array.from({ length: isBatch ? prng.between(2, 8) : 1 }, draw) }
  }
}

/** Yields each transaction of the sampled blocks as a call at the latest block, in random order. */
export async function* generateCalls(client: Endpoint, head: number, prng: Prng): AsyncGenerator<Request> {
  const left = (await sampleBlocks(client, head)).flatMap(({ transactions }) => transactions)
  while (left.length > 0) {
    const [{ from, to, input, value, gas }] = left.splice(prng.between(0, left.length - 1), 1) as [
      Transaction,
    ]
    yield {
      isBatch: false,
      calls: [{ method: 'eth_call', params: [{ from, to, input, value, gas }, 'latest'] }],
    }
  }
}

async function sampleBlocks(client: Endpoint, head: number): Promise<Block[]> {
  const blocks: Block[] = []
  for (const depth of DEPTHS.filter((depth) => depth <= head)) {
    const { result } = await client.call('eth_getBlockByNumber', quantity(head - depth), true)
    if (Array.isArray((result as Block | null | undefined)?.transactions)) blocks.push(result as Block)
  }
  return blocks
}

/** Lists calls that are cheap for a node. The only trace is that of one transaction. */
function callsAbout(block: Block, prng: Prng): (readonly [method: string, ...params: unknown[]])[] {
  const { number, hash, miner, transactions } = block
  const transaction = transactions.length === 0 ? undefined : prng.pick(transactions)
  const contract = transaction?.to ?? miner
  const account = prng.pick([transaction?.from ?? miner, contract, miner])
  const at = prng.pick(['latest', 'latest', number, { blockHash: hash }])
  const fromBlock = quantity(Math.max(0, Number(number) - LOG_RANGE_BLOCKS + 1))
  const ofBlock = [
    ['eth_chainId'],
    ['eth_getBlockByNumber', prng.pick([number, 'latest']), prng.chance(0.5)],
    ['eth_getBlockByHash', hash, prng.chance(0.5)],
    ['eth_getBlockTransactionCountByNumber', number],
    ['eth_getBlockReceipts', number],
    ['eth_feeHistory', '0x4', number, [25, 75]],
    ['eth_getLogs', { blockHash: hash }],
    ['eth_getLogs', { fromBlock, toBlock: number, address: contract }],
    ['eth_getBalance', account, at],
    ['eth_getTransactionCount', account, at],
    ['eth_getCode', contract, at],
    ['eth_getStorageAt', contract, quantity(prng.between(0, 7)), at],
    ['eth_getProof', contract, ['0x0'], 'latest'],
  ] as const
  if (transaction === undefined) return [...ofBlock]
  const { from, to, input, value, gas } = transaction
  return [
    ...ofBlock,
    ['eth_getTransactionByHash', transaction.hash],
    ['eth_getTransactionByBlockNumberAndIndex', number, transaction.transactionIndex],
    ['eth_getTransactionReceipt', transaction.hash],
    ['eth_call', { from, to, input, value, gas }, at],
    ['eth_call', { from, to, input, value, gas }, 'latest'],
    ['eth_estimateGas', { from, to, input, value }, 'latest'],
    ['debug_traceTransaction', transaction.hash, { tracer: 'callTracer' }],
  ]
}

/** Formats a number as a JSON-RPC quantity. */
export function quantity(number: number): string {
  return `0x${number.toString(16)}`
}
