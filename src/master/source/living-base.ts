/**
 * The block of a running client at which a new feed begins, or continues after a gap. Masters need the state
 * of the base once, to execute the next block. A client keeps only the states of its newest blocks, so the
 * base is its finalized block, or a newer one.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { refOf } from '#chain/block/frame.ts'
import type { Header } from '#chain/header/header.ts'
import { concatBytes, fromHex, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import type { Generation } from '#feed/records/records.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeader, fetchHeaderAt, fetchRef } from '#master/client/fetch.ts'
import { devBase } from './dev-client.ts'
import { oldestStates } from './kept-states.ts'

/** BLOCKHASH reads this far back. */
const HASHES_BELOW = 256
/** Depth of the base if nothing is finalized: no common reorganisation is deeper. */
const SETTLED_BLOCKS = 64
/**
 * Blocks that the client may add before the state of the base is read. It is fewer if the client keeps few
 * states.
 */
const SPARE_BLOCKS = 16
const SPARE_SHARE = 1 / 8

export interface LivingChain {
  readonly chainId: bigint
  readonly genesisHash: BlockHash
  readonly chainConfig: string
  /** The client is for development (dev-client.ts). */
  readonly isDev: boolean
}

/**
 * @throws Fault master/client-garbled if the client's chain changes meanwhile, and those of
 * ExecutionClient.call
 */
export async function newLivingFeed(
  client: ExecutionClient,
  { chainId, genesisHash, chainConfig, isDev }: LivingChain,
  log: Logger,
  proposed: readonly BlockHash[] = [],
): Promise<Generation> {
  const tags = isDev ? ['latest'] : ['latest', 'safe', 'finalized']
  const [head, safe, finalized] = await Promise.all(tags.map((tag) => fetchRef(client, tag)))
  if (head === undefined) throw changed('it has no newest block')
  const { number, why } = isDev
    ? { number: await devBase(client, head.number), why: 'the client is for development' }
    : chooseBase({
        ...{ head: head.number, finalized: finalized?.number },
        oldest: (await oldestStates(client, head.number)).provable,
        proposed: await numbersOf(client, proposed),
      })
  const base = await fetchHeaderAt(client, number)
  if (base === undefined) throw changed(`it has no block ${number}`)
  const hashesBelow = await fetchHashesBelow(client, base, isDev ? 1 : HASHES_BELOW)
  log.info('a block of the client was chosen as the base of the feed', {
    block: number,
    hash: base.hash,
    why,
  })
  return {
    ...{ kind: 'generation', chainId, genesisHash, generation: 1 },
    settings: { agree: 1, ...(isDev && { goesBack: true }) },
    ...{ base: refOf(base), baseHeader: base.rlp, baseStateRoot: toHex(base.stateRoot) },
    living: { chainConfig, hashesBelow, ...(safe && { safe }), ...(finalized && { finalized }) },
  }
}

/** Of those that are on the client's chain. */
async function numbersOf(client: ExecutionClient, hashes: readonly BlockHash[]): Promise<number[]> {
  const numbers: number[] = []
  for (const hash of hashes) {
    const header = await fetchHeader(client, hash)
    if (header !== undefined && (await fetchRef(client, header.number))?.hash === hash)
      numbers.push(header.number)
  }
  return numbers
}

/**
 * Masters that must agree would never name one block if their clients keep different states, or if one always
 * trails. So all take the highest block that was proposed and that they can use.
 * @param numbers.oldest the oldest state that the client keeps
 */
export function chooseBase(numbers: {
  readonly head: number
  readonly finalized: number | undefined
  readonly oldest: number
  readonly proposed?: readonly number[]
}): { readonly number: number; readonly why: string } {
  const { head, finalized, oldest, proposed = [] } = numbers
  const spare = Math.min(SPARE_BLOCKS, Math.ceil((head - oldest) * SPARE_SHARE))
  const lowest = oldest === 0 ? 0 : oldest + spare
  // One client cannot make the others begin at a block that may still be reorganised.
  const highest = Math.max(head - SETTLED_BLOCKS / 2, finalized ?? 0, lowest)
  const usable = proposed.filter((number) => number >= lowest && number <= highest)
  if (usable.length > 0) return { number: Math.max(...usable), why: 'a master has proposed it' }
  if (finalized !== undefined && finalized >= lowest) return { number: finalized, why: 'it is finalized' }
  const why =
    finalized === undefined
      ? 'nothing is finalized'
      : `the state of the finalized block ${finalized} is not kept`
  return { number: Math.max(head - SETTLED_BLOCKS, lowest, 0), why }
}

/** In ascending order, each proven by the parent link of the next. */
async function fetchHashesBelow(client: ExecutionClient, base: Header, max: number): Promise<Uint8Array> {
  const count = Math.min(base.number, max)
  const numbers = Array.from({ length: Math.max(0, count - 1) }, (_, i) => base.number - 1 - i)
  const older = await Promise.all(numbers.map((number) => fetchHeaderAt(client, number)))
  const hashes: BlockHash[] = count === 0 ? [] : [base.parentHash]
  for (const header of older) {
    if (header === undefined) break // a client may have dropped old blocks
    if (header.hash !== hashes.at(-1)) throw changed(`block ${header.number} is not the parent of the next`)
    hashes.push(header.parentHash)
  }
  return concatBytes(...hashes.reverse().map(fromHex))
}

/** A fault after which the caller retries. */
function changed(what: string): Fault {
  return new Fault(
    'master/client-garbled',
    `the execution client's chain is not whole at the moment: ${what}`,
  )
}
