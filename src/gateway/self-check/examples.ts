/**
 * Builds the calls of the self-check, with which a gateway compares the replicas' answers with a node's. Each
 * method has a few *examples*, the templates of calls that `drover compare` uses too. A *sample* is an
 * example that is filled with values from the newest block with transactions.
 */
import { SHARED_METHODS } from '#gateway/forward/prefer-node.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { type Call, isUnpinnable } from '#ethereum/rpc/compare/calls.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { type Block, EMPTY_BLOCK, exampleCalls } from '#ethereum/rpc/compare/example-calls.ts'

/** How far below the head a sample's block may be. A full node keeps the states of 128 blocks. */
const SEARCHED_BLOCKS = 100
/** How many blocks are searched for the controls of a sample. */
const CONTROL_BLOCKS = 32
const REPLAYS_BLOCK = /^(debug_traceBlockBy|trace_(block|replayBlock))/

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

/** Returns the name under which findings refer to an example. */
export function idOf({ method, index }: Example): string {
  return `${method} ${index}`
}

/** The examples by {@link idOf}. */
export const EXAMPLES_BY_ID: ReadonlyMap<string, Example> = new Map(
  EXAMPLES.map((example) => [idOf(example), example]),
)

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
    const block = await readBlock(blockNumber, read)
    if (block === undefined) this.#newest = undefined
    return block && this.#fill(example, block, read)
  }

  /**
   * Yields *controls*: samples of an example from the newest blocks with transactions, one from each, which have
   * none of `subjects` (see {@link subjectsOf}) and no subject in common.
   */
  async *controls(
    example: Example,
    { subjects, head }: { readonly subjects: readonly string[]; readonly head: number },
    read: Read,
  ): AsyncGenerator<Sample> {
    const used = new Set(subjects)
    const newest = await this.#findNewest(head, read)

    for (let number = newest; number > Math.max(0, newest - CONTROL_BLOCKS); number--) {
      const block = await readBlock(number, read)
      const transactions = block?.transactions.filter(
        ({ hash, to }) => !used.has(hash) && !used.has(to ?? ''),
      )
      const sample =
        block && transactions?.length && (await this.#fill(example, { ...block, transactions }, read))
      const own = (sample && subjectsOf(example, sample)) || []
      if (!sample || own.some((subject) => used.has(subject))) continue

      for (const subject of own) used.add(subject)
      yield sample
    }
  }

  async #fill({ method, index }: Example, block: Block, read: Read): Promise<Sample | undefined> {
    const { number, hash } = block
    const rlp = method === 'debug_traceBlock' ? await read('debug_getRawBlock', hash) : undefined
    const call = exampleCalls(method, { ...block, rlp }, this.#prng)[index]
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

async function readBlock(number: number, read: Read): Promise<Block | undefined> {
  const block = (await read('eth_getBlockByNumber', quantityText(number), true)) as Block | null | undefined
  return Array.isArray(block?.transactions) ? block : undefined
}

/**
 * Returns what a sample runs, if that is code which the sender of a mined transaction has chosen: the recipient of
 * a call, a transaction's hash, or a block's number and hash. Returns undefined for any other sample.
 */
export function subjectsOf({ method, index }: Example, { call, block }: Sample): string[] | undefined {
  // The first example of a call runs Drover's own code, and the second repeats a transaction.
  const repeatsTransaction = /^eth_(call|estimateGas)$/.test(method) && index > 0
  if (repeatsTransaction || (hasTrait(method, 'byTransaction') && methodOf(method)?.workload === 'replay'))
    return [subjectOf(call)]

  return REPLAYS_BLOCK.test(method) ? [block.number, block.hash] : undefined
}

/** Returns the recipient, the transaction or the block that a call names first. */
export function subjectOf({ params }: { readonly params?: unknown }): string {
  const [first] = [params].flat()
  const { to, blockHash, blockNumber } = (first ?? {}) as Readonly<Record<string, unknown>>
  const subject = typeof first === 'string' ? first : (to ?? blockHash ?? blockNumber)
  return typeof subject === 'string' ? subject.toLowerCase() : ''
}

/** Moves a sample that reads state to the block `head`. Returns undefined for any other sample. */
export function atHead({ call }: Sample, head: BlockRef): Sample | undefined {
  const { data, blocks: [param] = [] } = methodOf(call.method) ?? {}
  if (data !== 'state' || param === undefined || param.field !== undefined) return undefined

  const params = Object.assign([...(call.params as unknown[])], { [param.index]: 'latest' })
  return { call: { ...call, params }, block: { number: quantityText(head.number), hash: head.hash } }
}
