/**
 * Fetches the next blocks of a branch while the current one is proven, as many as fit a limit in bytes.
 *
 * A block's size is known only once it has arrived, so bytes are reserved for its gas: twice as many for each unit as the
 * last block has taken, within a floor.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'

/** The most blocks, and the most bytes, that are fetched or being proven. A single block may be larger. */
const AHEAD_MAX = { blocks: 8, bytes: 256 * 2 ** 20 }

/**
 * The bytes for each unit of gas before a block has been measured, and the floor. The JSON and receipts of a usual block
 * have 0.06, and those of a block full of logs 0.4.
 */
const BYTES_PER_GAS = { first: 0.5, min: 0.25 }
/** A block counts as at least this much gas, because even an empty one has a witness. */
const GAS_MIN = 1_000_000

/** A block to fetch. */
export interface WantedBlock {
  readonly hash: BlockHash
  readonly gasUsed: number
}

/**
 * Yields the blocks in order. A block's bytes count until the next one is asked for.
 *
 * @param bytesOf returns the measured size of a block that has been proven, or 0 if that is not known
 */
export async function* fetchAhead<T>(
  blocks: readonly WantedBlock[],
  {
    fetch,
    bytesOf,
  }: { readonly fetch: (hash: BlockHash) => Promise<T>; readonly bytesOf: (fetched: T) => number },
): AsyncGenerator<T, void, undefined> {
  const fetching: Promise<T>[] = []
  let bytesPerGas: number = BYTES_PER_GAS.first

  const fits = (window: readonly WantedBlock[]): boolean => {
    const bytes = window.reduce((sum, { gasUsed }) => sum + Math.max(gasUsed, GAS_MIN) * bytesPerGas, 0)
    return window.length === 1 || (window.length <= AHEAD_MAX.blocks && bytes <= AHEAD_MAX.bytes)
  }

  for (let current = 0; current < blocks.length; current++) {
    for (
      let next = current + fetching.length;
      next < blocks.length && fits(blocks.slice(current, next + 1));
      next++
    ) {
      const fetched = fetch((blocks[next] as WantedBlock).hash)
      fetched.catch(() => {}) // rethrown when awaited, or dropped if the branch is abandoned
      fetching.push(fetched)
    }

    const fetched = await (fetching.shift() as Promise<T>)
    yield fetched

    const gas = Math.max((blocks[current] as WantedBlock).gasUsed, GAS_MIN)
    bytesPerGas = Math.max(BYTES_PER_GAS.min, (2 * bytesOf(fetched)) / gas)
  }
}
