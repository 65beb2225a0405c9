/**
 * Builds the calls of the self-check, with which a gateway compares the replicas' answers with a node's. Each
 * method has a few *examples*, the templates of calls that `drover compare` uses too. A *sample* is an
 * example that is filled with values from the newest block with transactions.
 */
import { SHARED_METHODS } from '#gateway/forward/prefer-node.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { type Call, isUnpinnable } from '#ethereum/rpc/compare/calls.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { type Block, EMPTY_BLOCK, exampleCalls } from '#ethereum/rpc/compare/example-calls.ts'

/** How far below the head a sample's block may be. A full node keeps the states of 128 blocks. */
const SEARCHED_BLOCKS = 100

/**
 * One example of a method, and its `index` among that method's examples. Its `params` are placeholders, apart
 * from the tracer.
 */
export interface Example extends Call {
  readonly index: number
}

/**
 * All examples to check. They are sorted by index, so that a pass through them reaches the first example of
 * every method early.
 */
export const EXAMPLES: readonly Example[] = SHARED_METHODS.flatMap((method) =>
  exampleCalls(method, EMPTY_BLOCK, createPrng(0)).map((call, index) => ({ ...call, index })),
)
  .filter((call) => !isUnpinnable(call))
  .sort((a, b) => a.index - b.index)

/** Reads a result from a replica. Returns undefined if it has none. */
export type Read = (method: string, ...params: unknown[]) => Promise<unknown>

/** An example that was filled with values from the chain. */
export interface Sample {
  readonly call: Call
  /** The block that the call is about. */
  readonly block: Pick<Block, 'number' | 'hash'>
}

/** Returns true if a call about a block at this depth could make a node regenerate state. */
export function isTooOld(call: Call, depth: number): boolean {
  return depth > SEARCHED_BLOCKS && /^(debug_trace|trace_)/.test(call.method)
}

export class Sampler {
  readonly #prng: Prng
  /** The head at the last search. The next search covers only the blocks above it. */
  #searchedUpTo = 0
  /** The number of the newest block that is known to have transactions. */
  #newest: number | undefined

  constructor(prng: Prng) {
    this.#prng = prng
  }

  /** Fills an example with values from the chain. Returns undefined if recent blocks lack what it needs. */
  async sample(example: Example, head: number, read: Read): Promise<Sample | undefined> {
    const newest = await this.#findNewest(head, read)
    const blockNumber = isTooOld(example, head - newest) ? head : newest
    const found = (await read('eth_getBlockByNumber', quantityText(blockNumber), true)) as Block | null
    if (!Array.isArray(found?.transactions)) {
      this.#newest = undefined
      return undefined
    }

    const { method, index } = example
    const { number, hash } = found
    const rlp = method === 'debug_traceBlock' ? await read('debug_getRawBlock', hash) : undefined
    const call = exampleCalls(method, { ...found, rlp }, this.#prng)[index]
    if (call === undefined || call.params.includes(undefined)) return undefined

    return { call, block: { number, hash } }
  }

  /** Returns the number of the newest block with transactions, or the head if none is known. */
  async #findNewest(head: number, read: Read): Promise<number> {
    for (let number = head; number > Math.max(this.#searchedUpTo, head - SEARCHED_BLOCKS); number--) {
      const transactions = Number(await read('eth_getBlockTransactionCountByNumber', quantityText(number)))
      if (transactions) {
        this.#newest = number
        break
      }
    }

    this.#searchedUpTo = head
    return Math.min(this.#newest ?? head, head)
  }
}
