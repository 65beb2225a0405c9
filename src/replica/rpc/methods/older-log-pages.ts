/**
 * Builds the pages of drover_getLogs, the paged form of eth_getLogs, for blocks that are older than the
 * store. Their logs come from the node's eth_getLogs. A page has no removed logs. If a reorg has replaced the
 * cursor's block, as it can just below an on-demand replica's start block, the cursor is rejected instead.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { rawFilter } from '#ethereum/rpc/decode/filter.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import {
  type Cursor,
  cursorAt,
  cursorText,
  unknownCursor,
} from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { ClientCalls } from '#replica/rpc/trace-state/client-calls.ts'
import { ForwardRequired, type RpcContext } from '#replica/rpc/view/rpc-context.ts'

/**
 * The numbers of blocks that one page covers, in the order tried. The next is tried if the node rejects a
 * range, or its response is too large.
 */
const PAGE_BLOCKS = [1_024, 32, 1]

export interface OlderPage {
  /** The filter as the caller sent it. */
  readonly filter: object
  /** The cursor of the previous page, which marks the last log that the caller has. */
  readonly after: Cursor | undefined
  /** The page starts in this block, which the cursor may point into. */
  readonly from: number
  /** The last block of the whole range. */
  readonly end: number
  readonly limit: number
  readonly bytesMax: number
  readonly blocksMax: number
}

type ClientLog = Readonly<Record<'blockNumber' | 'blockHash' | 'logIndex', string>>

/**
 * Fetches one page of logs from the node, and returns `{ logs, cursor, more }`.
 *
 * @throws OffloadRequired, to move to a compute thread; ForwardRequired, to have the node called and then run
 * again, or to try another replica if no node has the blocks
 */
export function olderLogPage(
  context: RpcContext,
  { filter, after, from, end, limit, bytesMax, blocksMax }: OlderPage,
): Json {
  const { storeView, head } = context
  const message = `this replica has logs only from block ${storeView.chainFrom}, and no node has served older ones: use eth_getLogs`
  const unavailable = () =>
    new ForwardRequired({ reason: 'old_block', error: { code: CODE.pruned, message } })

  // Move to a compute thread. There, `supplied` holds the node's responses so far, and is undefined if this
  // call may not wait for the node.
  context.offloadNow?.()
  if (context.supplied === undefined) throw unavailable()

  const client = new ClientCalls(context, 'request')
  const blockAt = (number: number): BlockRef => {
    const [json] = client.results(['eth_getBlockByNumber', [quantityText(number), false]])
    if (json == null) throw unavailable()
    return { number, hash: (json as { readonly hash: BlockHash }).hash }
  }

  const checkCursor = (): void => {
    if (after !== undefined && blockAt(after.block.number).hash !== after.block.hash)
      throw unknownCursor(head.finalized)
  }

  const cursorAfter = (block: BlockRef): Cursor => cursorAt({ position: head.position, head: block })
  if (from > end) {
    checkCursor()
    return { logs: [], cursor: cursorText(after ?? cursorAfter(blockAt(from - 1))), more: false }
  }

  const { address, topics } = rawFilter(filter)
  // Skip the widest range if the filter has no address, because it may match hundreds of logs in each block.
  const hasAddress = [address ?? []].flat().length > 0
  for (const blocks of PAGE_BLOCKS.slice(hasAddress ? 0 : 1)) {
    // End the page at the end of the query, below the store's oldest block, or at the limit on blocks.
    const to = Math.min(end, storeView.chainFrom - 1, from + Math.min(blocks, blocksMax) - 1)

    // Read the page's last block before its logs, and check the cursor after them. A reorg at any moment then
    // fails this cursor or the next one.
    const last = blockAt(to)
    const range = { fromBlock: quantityText(from), toBlock: quantityText(to) }
    const [found] = client.results(['eth_getLogs', [{ address, topics, ...range }]])
    if (!Array.isArray(found)) continue
    checkCursor()

    // Drop the logs that the caller already has, and find the log at which the page is full, if any.
    const rest = (found as ClientLog[]).filter(
      (log) => Number(log.blockNumber) !== after?.block.number || Number(log.logIndex) > after.logIndex,
    )
    let bytes = 0
    const fullAt = rest.findIndex((log, i) => {
      bytes += JSON.stringify(log).length
      return bytes >= bytesMax || i + 1 === limit
    })
    const log = rest[fullAt]
    if (!log) return { logs: rest, cursor: cursorText(cursorAfter(last)), more: to < end }

    const block = { number: Number(log.blockNumber), hash: log.blockHash as BlockHash }
    const cursor = { ...cursorAfter(block), logIndex: Number(log.logIndex) }
    return { logs: rest.slice(0, fullAt + 1), cursor: cursorText(cursor), more: true }
  }
  throw unavailable()
}
