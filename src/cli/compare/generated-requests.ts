/**
 * Generates read requests about the blocks, transactions and accounts that the chain has recently seen. They
 * are drawn from each method's *examples*: sample calls whose parameters are filled in from a given block.
 */
import type { Prng } from '#base/lib/prng.ts'
import { methodOf, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { isHeavy } from '#ethereum/rpc/node-load/workload.ts'
import { type Call, isUnpinnable, type Reply, type Request } from '#ethereum/rpc/compare/calls.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import {
  type Block,
  exampleCalls,
  METHOD_NAMES,
  type Transaction,
} from '#ethereum/rpc/compare/example-calls.ts'

/** How far below the head the sampled blocks are. The older ones are likely to predate the feed. */
const DEPTHS = [0, 1, 2, 3, 4, 5, 6, 7, 12, 20, 32, 48, 64, 100, 250, 1_000]
/**
 * The greatest depth of a block that is traced. To trace an older block, a node may have to regenerate its
 * state.
 */
const TRACED_DEPTH_MAX = 64
/** The share of the random requests that are batches. */
const BATCH_SHARE = 0.05
/** The share of the random single calls that use one of `HEAVY_METHODS`. */
const HEAVY_SHARE = 0.04
/**
 * The methods that random requests may use although they are *heavy*, that is, can take much of a node's time
 * or memory. None of them executes a whole block.
 */
const HEAVY_METHODS = ['debug_traceTransaction', 'trace_transaction', 'eth_getLogs']

/** The blocks from which requests are generated. */
export interface Sample {
  readonly blocks: readonly Block[]
  /** The blocks that may be traced, newest first. All have transactions, unless no recent block has any. */
  readonly recent: readonly [Block, ...Block[]]
}

/**
 * Fetches the blocks from which requests are generated. Returns undefined if the node returns no recent
 * block.
 */
export async function sampleBlocks(
  client: { call(method: string, ...params: unknown[]): Promise<Reply> },
  head: number,
): Promise<Sample | undefined> {
  const blocks: Block[] = []
  for (const depth of DEPTHS.filter((depth) => depth <= head)) {
    const { result } = await client.call('eth_getBlockByNumber', quantityText(head - depth), true)
    if (Array.isArray((result as Block | null | undefined)?.transactions)) blocks.push(result as Block)
  }

  // Prefer recent blocks with transactions, and fall back to the newest block if all are empty.
  const recent = blocks.filter(({ number }) => head - Number(number) <= TRACED_DEPTH_MAX)
  const [first = recent[0], ...others] = recent.filter(({ transactions }) => transactions.length > 0)
  if (first === undefined) return undefined

  const { result } = await client.call('debug_getRawBlock', first.hash)
  return { blocks, recent: [{ ...first, rlp: result ?? undefined }, ...others] }
}

/** Yields the examples of every method and tracer once, and then random reads that replicas serve, without end. */
export function* generateRequests({ blocks, recent }: Sample, prng: Prng): Generator<Request> {
  const examples = (method: string, block: Block): Call[] =>
    exampleCalls(method, block, prng).filter(({ params }) => !params.includes(undefined))

  const all = METHOD_NAMES.flatMap((method) => examples(method, recent[0]))
  for (const call of all) yield { isBatch: false, calls: [call] }

  // Draw light requests from the methods that read the chain, and on whose results two correct servers must
  // agree (which `isUnpinnable` calls need not).
  const light = all
    .filter(({ method }) => method in METHODS && methodOf(method)?.data !== 'server')
    .filter((call) => !isHeavy(call) && !isUnpinnable(call))
  const drawLight = (): Call[] =>
    examples(prng.pick(light).method, prng.pick(blocks)).filter((call) => !isHeavy(call))
  const drawHeavy = (): Call[] => examples(prng.pick(HEAVY_METHODS), prng.pick(recent))

  for (;;) {
    const isBatch = prng.chance(BATCH_SHARE)
    const draw = !isBatch && prng.chance(HEAVY_SHARE) ? drawHeavy : drawLight
    const length = isBatch ? prng.between(2, 8) : 1

    // Draw a method's examples for each call, and pick one of them. A block may lack the data for any example.
    const choices = Array.from({ length }, draw)
    const calls = choices.filter((some) => some.length > 0).map((some) => prng.pick(some))
    if (calls.length > 0) yield { isBatch, calls }
  }
}

/** Yields each transaction of the sampled blocks as a call at the latest block, in random order. */
export function* generateCalls({ blocks }: Sample, prng: Prng): Generator<Request> {
  const remaining = blocks.flatMap(({ transactions }) => transactions)
  while (remaining.length > 0) {
    const index = prng.between(0, remaining.length - 1)
    const { from, to, input, value, gas } = remaining.splice(index, 1)[0] as Transaction
    yield {
      isBatch: false,
      calls: [{ method: 'eth_call', params: [{ from, to, input, value, gas }, 'latest'] }],
    }
  }
}
