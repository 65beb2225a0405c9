/**
 * drover_getLogs: returns the logs of any block range in pages, using the same cursors as subscriptions
 * (docs/reference/extensions.md#drover_getlogs).
 *
 * A cursor records which logs the caller has. If a reorg has dropped blocks whose logs the caller has, those
 * logs are sent again with `removed: true`, which is called a *removal*. A page first finishes the block or
 * removal that the cursor points into. It then removes the logs of any further reorged blocks, oldest first,
 * and continues along the canonical chain.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import {
  AFTER_ALL_LOGS,
  type Cursor,
  cursorAt,
  cursorParam,
  cursorText,
  isFinalizedPast,
  unknownCursor,
} from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { assertStored } from '#base/lib/assert.ts'
import type { EncodedResult } from '#ethereum/rpc/server/response.ts'
import { checkAlternatives, type LogFilter, logFilter, logTestOf } from '#ethereum/rpc/decode/filter.ts'
import { invalidArgument } from '#ethereum/rpc/decode/geth-hex.ts'
import {
  hexUint,
  LATEST,
  type NumberSelector,
  optional,
  readParams,
  required,
  string,
} from '#ethereum/rpc/decode/params.ts'
import { encodedJson, type JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { changedLogFields } from '#ethereum/rpc/encode/opaque-json.ts'
import { createLogContext, writeRawLog } from '#ethereum/rpc/encode/receipt-bytes.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import type { LogContext } from '#store/store-view.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { type Chain, chainOf } from './cursor-chain.ts'
import { olderLogPage } from './older-log-pages.ts'
import { hasCostlySearch, visitCandidates } from './logs.ts'
import { CHECKED_BLOCKS_MAX, mayHaveUncommitted } from './uncommitted-logs.ts'
import { type RpcContext, findNumber, headerAt } from '#replica/rpc/view/rpc-context.ts'
import { retryFailure } from '#ethereum/rpc/server/retry-reasons.ts'

const PAGE_BYTES_MAX = replicaRpcLimits.logPageBytesMax.value
/** The most logs or state changes in one page, and the most blocks. */
export const PAGE_LENGTH_MAX = 10_000
/**
 * The most blocks of a page that an RPC thread serves itself, which suffices for a caller that follows the
 * head. Longer pages are offloaded, because a page cannot be suspended.
 */
export const INLINE_BLOCKS_MAX = 4
const SHAPE = [
  required(logFilter),
  optional<Cursor | undefined>(cursor, undefined),
  optional(hexUint, PAGE_LENGTH_MAX),
] as const

/** A block range on one branch whose logs are either all added or all removed. */
interface Segment {
  readonly chain: Chain
  readonly from: number
  readonly to: number
  /** The caller already has the logs of block `from` up to this index. */
  readonly afterIndex?: number
  /**
   * Set for a removal. `left` is the head that the reorg has abandoned, and `join` is its common ancestor with
   * the new chain.
   */
  readonly removal?: { readonly left: BlockRef; readonly join: BlockRef }
}

/**
 * Handles drover_getLogs, returning `{ logs, cursor, more }`.
 *
 * @throws RpcFailure
 */
export function pagedLogs(params: unknown, context: RpcContext): EncodedResult {
  const [filter, after, limit] = readParams(params, ...SHAPE)
  if (limit < 1 || limit > PAGE_LENGTH_MAX)
    throw invalidArgument(2, `limit must be between 1 and ${PAGE_LENGTH_MAX} logs`)
  checkAlternatives(filter, context.settings.logQueryLimit)
  if (filter.where.kind === 'block')
    throw invalidArgument(0, 'paging requires a block range, not a blockHash')

  const { from: first = LATEST, to: last = LATEST } = filter.where
  const { storeView, head } = context
  const [filterJson] = params as [object]

  // Resolve the filter's range. A tag as its start applies only to the first page. A tag as its end moves with
  // the chain, so it sets no `highest` block. `end` is the range's last block that exists now.
  const lowest = after === undefined || first.kind === 'number' ? numberAt(context, first) : 0
  const end = Math.min(numberAt(context, last), head.head.number)
  const highest = last.kind === 'number' ? last.number : Number.POSITIVE_INFINITY
  if (lowest > highest) throw failed('invalidParams', 'invalid block range params')

  const blocksMax = pageBlocksMax(context)

  // Get the page from a node if it begins before the oldest stored block, and continues no removal.
  const unread = firstUnreadBlock(lowest, after)
  if (unread < storeView.chainFrom && after?.isRemoved !== true) {
    const page = olderLogPage(context, {
      filter: filterJson,
      after,
      from: unread,
      end,
      limit,
      bytesMax: PAGE_BYTES_MAX,
      blocksMax,
    })
    return encodedJson((out) => {
      out.raw(utf8(JSON.stringify(page)))
    })
  }

  if (end - unread >= INLINE_BLOCKS_MAX || hasCostlySearch(filter, { from: unread, to: end }))
    context.offloadNow?.()

  // Bring the caller back to the canonical chain, and continue there at block `from`.
  const { segments, reached } = after
    ? pathToCanonical(context, after, filterJson)
    : { segments: [], reached: 0 }
  const from = Math.max(lowest, reached + 1)
  // Reject a cursor that needs blocks before `chainFrom`, the oldest stored block.
  if (Math.min(from, unread) < storeView.chainFrom) throw unknownCursor(head.finalized)

  const storedBlocksMax = mayHaveUncommitted(from, context)
    ? Math.min(blocksMax, CHECKED_BLOCKS_MAX)
    : blocksMax
  const to = lastBlockOfPage({ from, end, blocksMax: storedBlocksMax }, head.head.number)

  return encodedJson((out) => {
    out.text('{"logs":[')
    const canonical = { chain: chainOf(head.head, filterJson, context), from, to }
    const cursorIfFull = writeSegments(out, [...segments, canonical], {
      filter,
      limit,
      lowest,
      highest,
      context,
    })

    // The next page begins after the last log if this page is full, and otherwise after block `to`.
    const hash = storeView.hashAt(to) ?? headerAt(context, to).hash
    const next = cursorIfFull ?? cursorAt({ position: head.position, head: { number: to, hash } })
    out.text(`],"cursor":"${cursorText(next)}","more":${cursorIfFull !== undefined || to < end}}`)
  })
}

/**
 * Returns the first block, from `lowest` on, that may have logs which the caller has not read. The cursor's
 * block is skipped if the caller has all its logs, because it may be the block just before the oldest stored
 * one, of which the store has only the hash.
 */
function firstUnreadBlock(lowest: number, after: Cursor | undefined): number {
  if (after === undefined) return lowest

  const isBlockFinished = after.logIndex === AFTER_ALL_LOGS
  return Math.max(lowest, isBlockFinished ? after.block.number + 1 : after.block.number)
}

/**
 * Returns the last canonical block of a page that begins at block `from`, in a range that ends at `end`. Unless
 * the page fills up earlier, its cursor names that block.
 */
function lastBlockOfPage(
  { from, end, blocksMax }: { readonly from: number; readonly end: number; readonly blocksMax: number },
  headNumber: number,
): number {
  if (from <= end) return Math.min(end, from + blocksMax - 1, headNumber)

  // No block is left to read, so the cursor stays before `from`, or at the head if that is lower.
  return Math.min(from - 1, headNumber)
}

function cursor(value: unknown, index: number): Cursor {
  return cursorParam(string(value, index), index)
}

/**
 * Returns the most blocks that one page may cover. `filterBlocksMax` limits the number of blocks in a log
 * query, and `logRangeLimit` is the node's limit on `toBlock - fromBlock`, which is one less. For both, 0
 * means no limit.
 */
export function pageBlocksMax({ settings: { filterBlocksMax, logRangeLimit } }: RpcContext): number {
  return Math.min(PAGE_LENGTH_MAX, filterBlocksMax || Infinity, (logRangeLimit || Infinity) + 1)
}

/** Resolves an end of a page's range. A number may be above the head. */
function numberAt(context: RpcContext, selector: NumberSelector): number {
  if (selector.kind === 'number') return selector.number
  if (selector.tag === 'pending') throw failed('invalidParams', 'pending logs are not supported')
  return selector.tag === 'earliest' ? 0 : (findNumber(context, selector) as number)
}

/**
 * Returns the segments after which the caller has exactly the canonical logs up to block `reached`. The first
 * finishes the block or removal that the cursor `after` points into. The second removes the caller's blocks
 * that are not canonical, and is empty if there are none.
 */
function pathToCanonical(
  context: RpcContext,
  after: Cursor,
  filter: object,
): { readonly segments: readonly Segment[]; readonly reached: number } {
  // Reject a cursor from a later head than this replica serves, so that the request is retried. A higher feed
  // position proves nothing if the cursor's blocks are finalized, because it may be from another feed.
  const { block, isRemoved, logIndex } = after
  if (after.to.position > context.head.position && !isFinalizedPast(after, context.head.finalized))
    throw retryFailure('cursor_ahead')

  // Find the branch that contains the cursor's block. A cursor within a removal records the reorg as a move
  // between two heads: `after.from` is the abandoned one, and `after.to` is on the chain that replaced it.
  const branchHead = isRemoved ? after.from.head : block
  const chain = chainOf(branchHead, filter, context)
  if (chain.hashAt(block.number) !== block.hash) throw unknownCursor(context.head.finalized)

  /** Returns the newest block, up to `numberMax`, that the cursor's branch shares with the chain of `other`. */
  const commonAncestor = (other: BlockRef, numberMax: number): BlockRef => {
    const { hashAt } = chainOf(other, filter, context)
    for (let number = Math.min(numberMax, other.number); ; number--) {
      const hash = chain.hashAt(number)
      if (hash === undefined) throw unknownCursor(context.head.finalized)
      if (hash === hashAt(number)) return { number, hash }
    }
  }

  // `tip` is the caller's last block once the unfinished block or removal is complete, and `join` is its
  // newest canonical ancestor.
  const tip = isRemoved ? commonAncestor(after.to.head, branchHead.number) : block
  const join = commonAncestor(context.head.head, tip.number)

  const rest = { chain, from: block.number, to: branchHead.number, afterIndex: logIndex }
  const unfinished = isRemoved ? { ...rest, removal: { left: branchHead, join: tip } } : rest
  const reorged = { chain, from: join.number + 1, to: tip.number, removal: { left: tip, join } }
  return { segments: [unfinished, reorged], reached: join.number }
}

interface Page {
  readonly filter: LogFilter
  readonly limit: number
  /** The filter's block range. */
  readonly lowest: number
  readonly highest: number
  readonly context: RpcContext
}

/**
 * Writes the logs of the segments until the page is full.
 *
 * @returns the cursor of the last log, if the page is full
 */
function writeSegments(
  out: JsonBytes,
  segments: readonly Segment[],
  { filter, limit, lowest, highest, context }: Page,
): Cursor | undefined {
  const { pace, cache, head } = context
  const matches = logTestOf(filter)
  const { chainFrom } = context.storeView // pruning may move it during the scan
  let count = 0
  for (const segment of segments) {
    const { chain, afterIndex = -1, removal } = segment
    const isRemoved = removal !== undefined

    /** The log that has filled the page, once there is one. */
    let last: { readonly number: number; readonly logIndex: number } | undefined
    /** Writes a log unless the caller already has it. Returns false once the page is full. */
    const add = (number: number, logIndex: number, write: () => void): boolean => {
      if (number === segment.from && logIndex <= afterIndex) return true
      if (count++ > 0) out.text(',')
      write()
      if (count >= limit || out.length >= PAGE_BYTES_MAX) last = { number, logIndex }
      return last === undefined
    }

    // A part is either one block whose logs are already in JSON form, or a range of stored blocks to search.
    for (const part of chain.parts(
      Math.max(segment.from, lowest, chainFrom),
      Math.min(segment.to, highest),
    )) {
      if ('logs' in part) {
        for (const log of part.logs) {
          const write = () => out.raw(utf8(JSON.stringify({ ...log, removed: isRemoved })))
          if (!add(part.from, Number(log.logIndex), write)) break
        }
      } else {
        const { storeView } = part
        let block: LogContext | undefined
        let shared: ReturnType<typeof createLogContext> | undefined
        visitCandidates(filter, part, { context: { storeView, pace, cache, head } }, (number, log) => {
          pace()
          const { transactionIndex, logIndex } = log
          if (!matches(log)) return true
          return add(number, logIndex, () => {
            if (block?.number !== number) {
              block = storeView.logContext(number)
              shared = undefined
            }

            const transactionHash = block?.transactionHash(transactionIndex)
            assertStored(
              block !== undefined && transactionHash !== undefined,
              'the transaction of a log is stored',
            )
            shared ??= createLogContext(block, changedLogFields(block.timestamp, block.changes))
            writeRawLog(out, shared, log, { transactionHash, transactionIndex, logIndex, isRemoved })
          })
        })
      }

      if (last !== undefined) return cursorOfLog(segment, last, head.position)
    }
  }
  return undefined
}

/**
 * Returns the cursor that points just after a log of a segment. Its `from` and `to` are the move of the head
 * to which the log belongs: from the abandoned head to the common ancestor for a removal, and otherwise from
 * the parent of the log's block to that block.
 */
function cursorOfLog(
  { chain, removal }: Segment,
  { number, logIndex }: { readonly number: number; readonly logIndex: number },
  position: number,
): Cursor {
  const block = { number, hash: chain.hashAt(number) as BlockHash }
  const parent = { number: number - 1, hash: chain.hashAt(number - 1) as BlockHash }
  return {
    from: { position, head: removal?.left ?? parent },
    to: { position, head: removal?.join ?? block },
    block,
    isRemoved: removal !== undefined,
    logIndex,
  }
}
