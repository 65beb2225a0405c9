/**
 * eth_getLogs. The log index supplies the candidate logs of indexed blocks, and header blooms supply the
 * candidate blocks above the index. Candidates are then matched against the stored logs, so a query reads
 * little more than it returns.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import { failed } from '#rpc/errors.ts'
import { checkAlternatives, logFilter, type LogFilter, matches, mayMatch } from '#rpc/decode/filter.ts'
import { encodedJson, JSON_TEXT, type JsonBytes, ownJsonBytes } from '#rpc/encode/json-bytes.ts'
import { createLogContext, writeRawLog } from '#rpc/encode/receipt-bytes.ts'
import { type BlockSelector, LATEST, type NumberSelector, readParams, required } from '#rpc/decode/params.ts'
import { epochsOf, LogSearch } from '#store/log-index/log-search.ts'
import type { LogContext, StoredLog } from '#store/snapshot.ts'
import { type RpcContext, earliestNumber, findNumber, headerAt } from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { type Cursor, ResultPage } from '#replica/rpc/view/result-page.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'

/**
 * Limits on the blocks in a range and the logs in a result. Above either, the error suggests a range that
 * fits.
 */
export const LOG_BLOCKS_MAX = replicaRpcLimits.logBlocksMax.value
export const LOGS_MAX = replicaRpcLimits.logsMax.value
const LOGS_BYTES_MAX = replicaRpcLimits.logsBytesMax.value
/** Size limits of an unpaged result and of one page. */
const UNPAGED_BYTES_MAX = replicaRpcLimits.responseCharactersMax.value
/** Size of one piece of a streamed result, plus at most one log. */
export const PAGE_BYTES_MAX = 256 * 1024

export const logMethods = {
  eth_getLogs: (params, context) => {
    const [filter] = readParams(params, required(logFilter))
    const range = rangeOf(filter, context)
    const { paging } = context
    if (paging === undefined)
      return encodedJson((out) => writeMatching(out, filter, range, { context, written: undefined }))
    let next: LogCursor | undefined
    const bytes = ownJsonBytes((out) => {
      next = writeMatching(out, filter, range, { context, written: (paging.from as LogCursor) ?? FIRST_PAGE })
    })
    return new ResultPage(bytes, next)
  },
} satisfies Handlers

/** The next log to write, and how many were written before it. */
interface LogCursor extends Cursor {
  readonly number: number
  readonly logIndex: number
  readonly count: number
}
const FIRST_PAGE: LogCursor = { number: 0, logIndex: 0, count: 0 }

interface ReadOptions {
  readonly context: RpcContext
  /** Where the page starts. Undefined if the result is not paged. */
  readonly written: LogCursor | undefined
}

/**
 * Writes the matching logs, or one page of them.
 *
 * @returns the cursor of the next page, if there is one
 */
function writeMatching(
  out: JsonBytes,
  filter: LogFilter,
  { from, to }: Range,
  options: ReadOptions,
): LogCursor | undefined {
  const writer = createLogWriter(out, filter, { ...options, isOneBlock: from === to })
  if (!writer.isLaterPage) out.text('[')
  const begin = Math.max(from, options.written?.number ?? 0)
  visitCandidates(filter, { from: begin, to }, options.context, writer.take)
  const over = writer.over()
  if (over !== undefined) throw tooMany(over, { from, to }, writer.reached())
  if (writer.next() === undefined) out.text(']')
  return writer.next()
}

/**
 * Visits the logs that may match, in order, until `visit` returns false.
 *
 * @returns true if all candidates were visited
 */
export function visitCandidates(
  filter: LogFilter,
  { from, to }: Range,
  { snapshot, pace }: Pick<RpcContext, 'snapshot' | 'pace'>,
  visit: (number: number, log: StoredLog) => boolean,
): boolean {
  const search = new LogSearch(filter, pace)
  const indexedTo = search.isUnfiltered() ? from - 1 : Math.min(to, snapshot.indexed)
  let shouldContinue = true
  const take = (number: number, log: StoredLog): boolean => (shouldContinue = visit(number, log))
  for (const [first, last] of epochsOf(from, indexedTo)) {
    snapshot.indexedLogs(search, { from: first, to: last }, take)
    if (!shouldContinue) return false
    pace()
  }
  for (let number = Math.max(from, indexedTo + 1); number <= to; number++) {
    if (search.isUnfiltered() || mayMatch(filter, headerAt({ snapshot }, number).logsBloom))
      snapshot.logs(number, (log) => take(number, log))
    if (!shouldContinue) return false
    pace()
  }
  return true
}

interface Range {
  readonly from: number
  readonly to: number
}

function rangeOf(filter: LogFilter, context: RpcContext): Range {
  checkAlternatives(filter)
  const { where } = filter
  if (where.kind === 'block') {
    const number = findNumber(context, { kind: 'hash', hash: where.hash, requireCanonical: false })
    if (number === undefined) throw failed('server', 'unknown block')
    return { from: number, to: number }
  }
  const { from: begin = LATEST, to: end = LATEST } = where
  // As in geth, a reversed range of numbers is invalid at any head.
  if (begin.kind === 'number' && end.kind === 'number' && begin.number > end.number) throw invalidRange()
  if ([begin, end].some((selector) => selector.kind === 'tag' && selector.tag === 'pending'))
    throw failed('invalidParams', 'pending logs are not supported')
  // `latest` counts as higher than any number, even the head's.
  if (height(begin, context) > height(end, context)) throw invalidRange()
  // Check the range before the call can be forwarded, because geth has no limit of its own.
  const lowest = height(begin, context)
  if (lowest < context.snapshot.chainFrom)
    checkWidth(lowest, Math.min(height(end, context), context.head.head.number))
  const from = findNumber(context, begin)
  if (from === undefined && isLatest(end)) throw invalidRange()
  const to = findNumber(context, end)
  if (from === undefined || to === undefined)
    throw failed('invalidParams', 'block range extends beyond current head block')
  checkWidth(from, to)
  return { from, to }
}

function checkWidth(from: number, to: number): void {
  if (to - from >= LOG_BLOCKS_MAX)
    throw suggestion(`query exceeds the limit of ${LOG_BLOCKS_MAX} blocks`, from, from + LOG_BLOCKS_MAX - 1)
}

function isLatest(selector: BlockSelector): boolean {
  return selector.kind === 'tag' && selector.tag === 'latest'
}

/**
 * Returns the block number for comparing the ends of a range, with `latest` as infinity.
 *
 * @throws RpcFailure if `safe` or `finalized` is not set yet; the message differs from that of other methods
 */
function height(selector: NumberSelector, { head, snapshot }: RpcContext): number {
  if (selector.kind === 'number') return selector.number
  switch (selector.tag) {
    case 'earliest':
      return earliestNumber(snapshot)
    case 'safe':
    case 'finalized': {
      const { number } = head[selector.tag]
      if (number === 0) throw failed('server', `${selector.tag} header not found`)
      return number
    }
    default:
      return Number.POSITIVE_INFINITY
  }
}

function invalidRange(): Error {
  return failed('invalidParams', 'invalid block range params')
}

/**
 * Creates a writer for matching logs, which reads each block's shared fields once. The first page also counts
 * the logs that do not fit on it, so that a query over the limits is rejected before any byte is sent. A
 * single block is always served, since the caller could not narrow the range further.
 */
function createLogWriter(
  out: JsonBytes,
  filter: LogFilter,
  { context, written, isOneBlock }: ReadOptions & { readonly isOneBlock: boolean },
) {
  const { snapshot, pace } = context
  const isLaterPage = written !== undefined && written.count > 0
  const isCounted = !isOneBlock && !isLaterPage
  const bytesMax = written === undefined ? UNPAGED_BYTES_MAX : PAGE_BYTES_MAX
  let count = written?.count ?? 0
  let reached = 0
  let bytesLeft = LOGS_BYTES_MAX
  let next: LogCursor | undefined
  let block: LogContext | undefined
  let shared = createLogContext(PLACEHOLDER_BLOCK)

  const write = (number: number, log: StoredLog): void => {
    if (block?.number !== number) {
      block = snapshot.logContext(number)
      assert(block !== undefined, 'the block of a log is stored')
      shared = createLogContext(block)
    }
    const { transactionIndex, logIndex } = log
    const transactionHash = block.transactionHash(transactionIndex)
    assert(transactionHash !== undefined, 'the transaction of a log is stored')
    if (count > 0) out.put(JSON_TEXT.comma)
    writeRawLog(out, shared, log, { transactionHash, transactionIndex, logIndex })
  }
  return {
    isLaterPage,
    next: () => next,
    /** Describes the exceeded limit, if any. */
    over(): string | undefined {
      if (isOneBlock) return undefined
      return count > LOGS_MAX ? `${LOGS_MAX} results` : bytesLeft < 0 ? `${LOGS_BYTES_MAX} bytes` : undefined
    },
    /** The block of the last log. */
    reached: () => reached,
    take(number: number, log: StoredLog): boolean {
      pace()
      if (written !== undefined && number === written.number && log.logIndex < written.logIndex) return true
      if (!matches(filter, log)) return true
      reached = number
      if (next === undefined && out.length > bytesMax) {
        if (written === undefined) throw failed('tooLarge', 'response too large')
        next = { number, logIndex: log.logIndex, count }
      }
      if (next === undefined) write(number, log)
      else if (!isCounted) return false
      count++
      bytesLeft -= 2 * log.dataTo
      return isOneBlock || (count <= LOGS_MAX && bytesLeft >= 0)
    },
  }
}
const PLACEHOLDER_BLOCK = { hash: '0x' as BlockHash, number: 0, timestamp: 0 }

/** Builds the error in Infura's wording, which indexers parse. It suggests a range that would succeed. */
function tooMany(limit: string, { from, to }: Range, reached: number): Error {
  const message = `query returned more than ${limit}`
  return suggestion(message, from, Math.max(from, Math.min(to, reached - 1)))
}

function suggestion(message: string, from: number, to: number): Error {
  const range = { from: `0x${from.toString(16)}`, to: `0x${to.toString(16)}` }
  return failed('limit', `${message}. Try with this block range [${range.from}, ${range.to}].`, {
    ...range,
    limit: LOGS_MAX,
  })
}
