/**
 * Fetches the next blocks of a branch while the current one is proven, as many as fit a limit in bytes.
 *
 * A block's size is known only once it has arrived, so it is reserved from its gas: the JSON of transactions and logs has
 * less than a byte for each unit. A witness may have more. The last block's measured size is therefore reserved instead, if
 * that is larger.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'

/** The most blocks, and the most bytes, that are fetched or being proven. A single block may be larger. */
const AHEAD_MAX = { blocks: 8, bytes: 256 * 2 ** 20 }

/** A block to fetch. */
export interface WantedBlock {
  readonly hash: BlockHash
  readonly gasUsed: number
}

/**
 * Yields the blocks in order. A block's bytes count until the next one is asked for.
 *
 * @param bytesOf returns the measured size of a fetched block, or 0 if that is not known
 */
export async function* fetchAhead<T>(
  blocks: readonly WantedBlock[],
  {
    fetch,
    bytesOf,
  }: { readonly fetch: (hash: BlockHash) => Promise<T>; readonly bytesOf: (fetched: T) => number },
): AsyncGenerator<T, void, undefined> {
  const fetching: Promise<T>[] = []
  let lastBytes = 0

  const fits = (window: readonly WantedBlock[]): boolean => {
    const bytes = window.reduce((sum, { gasUsed }) => sum + Math.max(gasUsed, lastBytes), 0)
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
    lastBytes = bytesOf(fetched)
    yield fetched
  }
}
