/**
 * drover_getLogs: returns the logs of any block range in pages, using the same cursors as subscriptions
 * (docs/subscriptions.md).
 *
 * A cursor records which logs the caller has. A page first finishes the block or removal that the cursor
 * points into. It then reports the logs of reorged blocks as removed, oldest first, and continues along the
 * canonical chain.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { refOf } from '#chain/block/frame.ts'
import {
  BEHIND_ALL_LOGS,
  type Cursor,
  cursorAt,
  cursorParam,
  cursorText,
  unknownCursor,
} from '#rpc/subscriptions/resume/cursor.ts'
import { assert } from '#lib/assert.ts'
import type { EncodedResult } from '#rpc/answer.ts'
import { checkAlternatives, type LogFilter, logFilter, matches } from '#rpc/decode/filter.ts'
import { invalid } from '#rpc/decode/geth-hex.ts'
import {
  hexUint,
  LATEST,
  type NumberPlace,
  optional,
  readParams,
  required,
  string,
} from '#rpc/decode/params.ts'
import { encodedJson, type JsonBytes } from '#rpc/encode/json-bytes.ts'
import { logPlace, writeRawLog } from '#rpc/encode/receipt-bytes.ts'
import { failed } from '#rpc/errors.ts'
import type { LogPlace, Snapshot } from '#store/snapshot.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { LOG_BLOCKS_MAX, LOGS_MAX, visitCandidates } from './logs.ts'
import { type AnswerContext, findNumber, headerAt } from '#replica/rpc/view/answer-context.ts'
import { branchTo } from '#replica/rpc/view/beside.ts'

const PAGE_BYTES_MAX = replicaRpcLimits.logPageBytesMax.value
const SHAPE = [
  required(logFilter),
  optional<Cursor | undefined>(cursor, undefined),
  optional(hexUint, LOGS_MAX),
] as const

/** A block range on one branch whose logs are either all added or all removed. */
interface Leg {
  readonly snapshot: Snapshot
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
export function pagedLogs(params: unknown, context: AnswerContext): EncodedResult {
  const [filter, behind, limit] = readParams(params, ...SHAPE)
  if (limit < 1 || limit > LOGS_MAX) throw invalid(2, `limit must be between 1 and ${LOGS_MAX} logs`)
  checkAlternatives(filter)
  if (filter.where.kind === 'block') throw invalid(0, 'paging requires a block range, not a blockHash')
  const { from: first = LATEST, to: last = LATEST } = filter.where
  const { snapshot, head } = context
  // A tag as the start of the range applies only to the first page.
  const lowest = behind === undefined || first.kind === 'number' ? numberAt(context, first) : 0
  const end = Math.min(numberAt(context, last), head.head.number)
  const highest = last.kind === 'number' ? last.number : Number.POSITIVE_INFINITY
  if (lowest > highest) throw failed('invalidParams', 'invalid block range params')
  const { legs, reached } = behind ? backToChain(context, behind) : { legs: [], reached: 0 }
  const from = Math.max(lowest, reached + 1)
  // A store has the hash of its first block, but not its logs.
  const unfinished = behind !== undefined && behind.logIndex < BEHIND_ALL_LOGS ? behind.block.number : from
  if (Math.min(from, Math.max(lowest, unfinished)) < snapshot.chainFrom)
    throw failed(
      'pruned',
      `this replica has logs only from block ${snapshot.chainFrom}: use eth_getLogs for older blocks`,
    )
  const to = Math.min(Math.max(from - 1, Math.min(end, from + LOG_BLOCKS_MAX - 1)), head.head.number)
  return encodedJson((out) => {
    out.text('{"logs":[')
    const full = writeLegs(out, [...legs, { snapshot, from, to }], {
      filter,
      limit,
      lowest,
      highest,
      context,
    })
    const next = full ?? cursorAt({ position: head.position, head: refOf(headerAt(context, to)) })
    out.text(`],"cursor":"${cursorText(next)}","more":${full !== undefined || to < end}}`)
  })
}

function cursor(value: unknown, index: number): Cursor {
  return cursorParam(string(value, index), index)
}

function numberAt(context: AnswerContext, place: NumberPlace): number {
  if (place.kind === 'number') return place.number
  if (place.tag === 'pending') throw failed('invalidParams', 'pending logs are not supported')
  return place.tag === 'earliest' ? 0 : (findNumber(context, place) as number)
}

/** Returns the segments after which the caller has exactly the canonical logs up to block `reached`. */
function backToChain(
  context: AnswerContext,
  { from, to, block, isRemoved, logIndex }: Cursor,
): { readonly legs: readonly Leg[]; readonly reached: number } {
  if (to.position > context.head.position)
    throw failed('limit', 'this cursor cannot be served now, try again')
  const left = isRemoved ? from.head : block
  const snapshot = chainOf(context, left)
  if (snapshot.hashAt(block.number) !== block.hash || block.number > left.number)
    throw unknownCursor(context.head.finalized)
  const tip = isRemoved
    ? joinOf(context, snapshot, chainOf(context, to.head), Math.min(left.number, to.head.number))
    : block
  const join = joinOf(context, snapshot, context.snapshot, tip.number)
  const begun = { snapshot, from: block.number, to: left.number, afterIndex: logIndex }
  return {
    legs: [
      { ...begun, ...(isRemoved && { removal: { left, join: tip } }) },
      { snapshot, from: join.number + 1, to: tip.number, removal: { left: tip, join } },
    ],
    reached: join.number,
  }
}

/** Returns a snapshot whose chain contains the block. */
function chainOf(context: AnswerContext, block: BlockRef): Snapshot {
  const { snapshot, head } = context
  const isAbove = block.number > head.head.number
  if (!isAbove && snapshot.hashAt(block.number) === block.hash) return snapshot
  const branch = branchTo(block.hash, head.head, context)
  if (branch?.head.number === block.number) return branch.snapshot
  throw isAbove
    ? failed('limit', 'this cursor cannot be served now, try again')
    : unknownCursor(head.finalized)
}

/**
 * Finds the common ancestor of two chains at or below `number`. Branch length is bounded, and so is the
 * recursion.
 */
function joinOf(context: AnswerContext, one: Snapshot, other: Snapshot, number: number): BlockRef {
  const hash = one.hashAt(number)
  if (hash === undefined) throw unknownCursor(context.head.finalized)
  return hash === other.hashAt(number) ? { number, hash } : joinOf(context, one, other, number - 1)
}

interface Page {
  readonly filter: LogFilter
  readonly limit: number
  /** The filter's block range. */
  readonly lowest: number
  readonly highest: number
  readonly context: AnswerContext
}

/**
 * Writes the logs of the segments until the page is full.
 *
 * @returns the cursor of the last log, if the page is full
 */
function writeLegs(
  out: JsonBytes,
  legs: readonly Leg[],
  { filter, limit, lowest, highest, context }: Page,
): Cursor | undefined {
  const { pace, head } = context
  let count = 0
  for (const leg of legs) {
    const { snapshot, afterIndex = -1, removal } = leg
    const range = { from: Math.max(leg.from, lowest, snapshot.chainFrom), to: Math.min(leg.to, highest) }
    let place: LogPlace | undefined
    let lastIndex = 0
    const isWhole = visitCandidates(filter, range, { snapshot, pace }, (number, log) => {
      pace()
      const { transactionIndex, logIndex } = log
      if ((number === leg.from && logIndex <= afterIndex) || !matches(filter, log)) return true
      if (place?.number !== number) place = snapshot.logPlace(number)
      const transactionHash = place?.transactionHash(transactionIndex)
      assert(place !== undefined && transactionHash !== undefined, 'the transaction of a log is stored')
      if (count++ > 0) out.text(',')
      writeRawLog(out, logPlace(place), log, {
        transactionHash,
        transactionIndex,
        logIndex,
        isRemoved: removal !== undefined,
      })
      lastIndex = logIndex
      return count < limit && out.length < PAGE_BYTES_MAX
    })
    if (!isWhole)
      return cursorOfLog(leg, { number: (place as LogPlace).number, logIndex: lastIndex }, head.position)
  }
  return undefined
}

function cursorOfLog(
  { snapshot, removal }: Leg,
  { number, logIndex }: { readonly number: number; readonly logIndex: number },
  position: number,
): Cursor {
  const header = headerAt({ snapshot }, number)
  const block = refOf(header)
  return {
    from: { position, head: removal?.left ?? { number: number - 1, hash: header.parentHash } },
    to: { position, head: removal?.join ?? block },
    ...{ block, isRemoved: removal !== undefined, logIndex },
  }
}
