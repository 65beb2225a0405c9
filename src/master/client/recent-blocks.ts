/** Keeps the hashes of a node's newest canonical blocks, from polls of its head. */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type ClientChain, hasBlock, RECENT_BLOCKS } from '#ethereum/chain/block/client-chain.ts'
import type { ExecutionClient } from './client.ts'
import { type ClientHead, fetchHead } from './fetch.ts'

/**
 * The most blocks that are read to connect a head to the known blocks. None is read for a head that is
 * further ahead, as on a syncing node.
 */
const ANCESTOR_READS = 8
const HASH = /^0x[\da-f]{64}$/

type Blocks = ClientChain['blocks']

/**
 * Returns a head and its ancestors, newest first. It makes no call unless a block was skipped or replaced.
 *
 * @param known the previous result
 * @throws the errors of `fetchHead`
 */
export async function recentBlocks(
  client: ExecutionClient,
  head: ClientHead,
  known?: Blocks,
): Promise<Blocks> {
  const blocks: [BlockRef, ...BlockRef[]] = [{ number: head.number, hash: head.hash }]

  for (let parent = parentOf(head); parent !== undefined;) {
    const { number, hash } = parent

    // Once an ancestor is known, take the remaining blocks from the previous result.
    if (known !== undefined && hasBlock({ blocks: known }, parent)) {
      blocks.push(...known.slice(known[0].number - number).slice(0, RECENT_BLOCKS - blocks.length))
      break
    }

    blocks.push(parent)
    const isNear = known !== undefined && head.number - known[0].number <= ANCESTOR_READS
    if (blocks.length > ANCESTOR_READS || !isNear) break

    const fetched = await fetchHead(client, number)
    parent = fetched?.hash === hash ? parentOf(fetched) : undefined
  }
  return blocks
}

/**
 * Adds a head to the `known` blocks like {@link recentBlocks}, but without a call to the node. It returns
 * `known` unchanged in two cases:
 * - The head is among those blocks, so it may be an outdated reading.
 * - The head skips blocks. The next poll fills them in, because gateways join a master's consecutive reports
 *   of these blocks into one chain.
 */
export function extendBlocks(known: Blocks, head: ClientHead | undefined): Blocks {
  if (head === undefined || head.number > known[0].number + 1 || hasBlock({ blocks: known }, head))
    return known

  const own = { number: head.number, hash: head.hash }
  const parent = parentOf(head)
  if (parent === undefined) return [own]
  if (!hasBlock({ blocks: known }, parent)) return [own, parent]
  return [own, ...known.slice(known[0].number - parent.number).slice(0, RECENT_BLOCKS - 1)]
}

function parentOf({ number, parentHash }: ClientHead): BlockRef | undefined {
  return number > 0 && HASH.test(String(parentHash))
    ? { number: number - 1, hash: parentHash as BlockHash }
    : undefined
}
