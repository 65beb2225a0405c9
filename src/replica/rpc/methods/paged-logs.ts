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
import { checkAlternatives, type LogFilter, logFilter, matches } from '#ethereum/rpc/decode/filter.ts'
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
import { createLogContext, writeRawLog } from '#ethereum/rpc/encode/receipt-bytes.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import type { LogContext } from '#store/store-view.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { type Chain, chainOf } from './cursor-chain.ts'
import { olderLogPage } from './older-log-pages.ts'
import { hasCostlySearch, visitCandidates } from './logs.ts'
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
  /** For a removal: the abandoned head and the common ancestor. */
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
  const [given] = params as [object]

  // Resolve the range. A tag as its start applies only to the first page.
  const lowest = after === undefined || first.kind === 'number' ? numberAt(context, first) : 0
  const end = Math.min(numberAt(context, last), head.head.number)
  const highest = last.kind === 'number' ? last.number : Number.POSITIVE_INFINITY
  if (lowest > highest) throw failed('invalidParams', 'invalid block range params')

  const blocksMax = pageBlocksMax(context)

  // Find the first block with unread logs, and get the page from a node if that block is older than the
  // store. Skip the cursor's block if the caller has all its logs, because it may be the block just before
  // the oldest stored one, of which the store has only the hash.
  let unread = lowest
  if (after) {
    const isBlockFinished = after.logIndex === AFTER_ALL_LOGS
    unread = Math.max(lowest, isBlockFinished ? after.block.number + 1 : after.block.number)
  }
  if (unread < storeView.chainFrom && after?.isRemoved !== true) {
    const page = olderLogPage(context, {
      filter: given,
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

  // Bring the caller back to the canonical chain, and continue there with blocks `from` to `to`.
  const { segments, reached } = after ? pathToCanonical(context, after, given) : { segments: [], reached: 0 }
  const from = Math.max(lowest, reached + 1)
  if (Math.min(from, unread) < storeView.chainFrom) throw unknownCursor(head.finalized)
  const to = Math.min(Math.max(from - 1, Math.min(end, from + blocksMax - 1)), head.head.number)

  return encodedJson((out) => {
    out.text('{"logs":[')
    const full = writeSegments(out, [...segments, { chain: chainOf(head.head, given, context), from, to }], {
      filter,
      limit,
      lowest,
      highest,
      context,
    })

    const hash = storeView.hashAt(to) ?? headerAt(context, to).hash
    const next = full ?? cursorAt({ position: head.position, head: { number: to, hash } })
    out.text(`],"cursor":"${cursorText(next)}","more":${full !== undefined || to < end}}`)
  })
}

function cursor(value: unknown, index: number): Cursor {
  return cursorParam(string(value, index), index)
}

/** Returns the most blocks that one page may cover. */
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
  const { from, to, block, isRemoved, logIndex } = after
  if (to.position > context.head.position && !isFinalizedPast(after, context.head.finalized))
    throw retryFailure('cursor_ahead')

  const left = isRemoved ? from.head : block
  const chain = chainOf(left, filter, context)
  if (chain.hashAt(block.number) !== block.hash) throw unknownCursor(context.head.finalized)

  const ancestor = (other: BlockRef, from: number): BlockRef => {
    const { hashAt } = chainOf(other, filter, context)
    for (let number = Math.min(from, other.number); ; number--) {
      const hash = chain.hashAt(number)
      if (hash === undefined) throw unknownCursor(context.head.finalized)
      if (hash === hashAt(number)) return { number, hash }
    }
  }

  // `tip` is the caller's last block once the unfinished block or removal is complete, and `join` is its
  // newest canonical ancestor.
  const tip = isRemoved ? ancestor(to.head, left.number) : block
  const join = ancestor(context.head.head, tip.number)

  const begun = { chain, from: block.number, to: left.number, afterIndex: logIndex }
  return {
    segments: [
      { ...begun, ...(isRemoved && { removal: { left, join: tip } }) },
      { chain, from: join.number + 1, to: tip.number, removal: { left: tip, join } },
    ],
    reached: join.number,
  }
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
  const { pace, head } = context
  const { chainFrom } = context.storeView // pruning may move it during the scan
  let count = 0
  for (const segment of segments) {
    const { chain, afterIndex = -1, removal } = segment
    const isRemoved = removal !== undefined

    let last: { readonly number: number; readonly logIndex: number } | undefined
    /** Writes a log unless the caller already has it. Returns false once the page is full. */
    const add = (number: number, logIndex: number, write: () => void): boolean => {
      if (number === segment.from && logIndex <= afterIndex) return true
      if (count++ > 0) out.text(',')
      write()
      if (count >= limit || out.length >= PAGE_BYTES_MAX) last = { number, logIndex }
      return last === undefined
    }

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
        visitCandidates(filter, part, { storeView, pace }, (number, log) => {
          pace()
          const { transactionIndex, logIndex } = log
          if (!matches(filter, log)) return true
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
            shared ??= createLogContext(block)
            writeRawLog(out, shared, log, { transactionHash, transactionIndex, logIndex, isRemoved })
          })
        })
      }

      if (last !== undefined) return cursorOfLog(segment, last, head.position)
    }
  }
  return undefined
}

/** Returns the cursor that points just after a log of a segment. */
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
