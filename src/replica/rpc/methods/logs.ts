/**
 * eth_getLogs. The log index supplies the candidate logs of indexed blocks, and header blooms supply the
 * candidate blocks above the index. The newest of those have an index in memory (recent-logs.ts). Candidates are then matched against the stored logs, so a query reads
 * little more than it returns.
 *
 * The index is divided into *epochs* of `EPOCH_BLOCKS` blocks. An epoch's entries are in one or more sorted
 * lists, called *runs*.
 *
 * A long search runs in time slices (`turn`) between other calls, until the request's deadline. Its first
 * slice runs on the RPC thread, and a compute thread continues from there. A large result is streamed in
 * *pages*.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { assertStored } from '#base/lib/assert.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import { EncodedParts } from '#ethereum/rpc/server/response.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import {
  checkAlternatives,
  logFilter,
  type LogFilter,
  logTestOf,
  mayMatch,
} from '#ethereum/rpc/decode/filter.ts'
import { encodedJson, JSON_TEXT, type JsonBytes, ownJsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { changedLogFields } from '#ethereum/rpc/encode/opaque-json.ts'
import { createLogContext, writeRawLog } from '#ethereum/rpc/encode/receipt-bytes.ts'
import {
  type BlockSelector,
  LATEST,
  type NumberSelector,
  readParams,
  required,
} from '#ethereum/rpc/decode/params.ts'
import { epochsOf, LogSearch } from '#store/log-index/log-search.ts'
import { EPOCH_BLOCKS } from '#store/log-index/posting-runs.ts'
import type { LogContext, StoredLog } from '#store/store-view.ts'
import {
  type RpcContext,
  earliestNumber,
  findNumber,
  ForwardRequired,
  headerAt,
  isUnsetFinalityTag,
  PAUSED_BYTES_MAX,
  ScanPaused,
} from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { type Cursor, ResultPage } from '#replica/rpc/view/result-page.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { exceeds } from '#ethereum/chain/client-settings.ts'
import {
  type BlockRange,
  logsTooLarge,
  overRangeLimit,
  tooManyBlocks,
  tooManyLogs,
} from '#ethereum/rpc/server/size-errors.ts'
import { type BlockLogs, CachedLogs, type LogCache, logCacheFor } from './log-cache.ts'
import { visitRecentLogs } from './recent-logs.ts'
import { requireCommittedLogs } from './uncommitted-logs.ts'

/** Size limit of an unpaged result. It leaves space for the other responses of its batch. */
const UNPAGED_BYTES_MAX = replicaRpcLimits.bufferedResponseBytesMax.value - 4 * 1024 * 1024
/** Size of one piece of a streamed result, plus at most one log. */
export const PAGE_BYTES_MAX = 256 * 1024
/**
 * The most index seeks in one epoch that count as cheap. An epoch's index is searched without a pause, with
 * one seek for each address and topic in each of the epoch's runs.
 */
const CHEAP_SEEKS_MAX = 512
/** The number of runs that an epoch is assumed to have when estimating its seeks. */
const RUNS_PER_EPOCH = 8
/** Within a block, the scan checks after this many logs whether its time slice is over. */
const LOGS_PER_CHECK = 64
/** The blocks at the head whose logs get an index in memory, for as long as the store has not indexed them. */
const RECENT_BLOCKS = 16
/** The number of epochs whose index is loaded from disk concurrently. */
const PREFETCHED_EPOCHS = 64

export const logMethods = {
  eth_getLogs: (params, context) => {
    const [filter] = readParams(params, required(logFilter))
    const range = rangeOf(filter, context)
    requireCommittedLogs(range, context)

    // Move a costly search from the RPC thread to a compute thread. `offloadNow` throws to do so.
    if (hasCostlySearch(filter, range)) context.offloadNow?.()

    const { paging } = context
    const cached = new CachedLogs()
    if (paging === undefined) {
      const { bytes, free } = encodedJson((out) =>
        writeMatching(out, filter, range, { context, cached, pageStart: undefined }),
      )
      return new EncodedParts(cached.insertInto(bytes), free)
    }

    let next: LogCursor | undefined
    const bytes = ownJsonBytes((out) => {
      next = writeMatching(out, filter, range, {
        context,
        cached,
        pageStart: (paging.from as LogCursor) ?? FIRST_PAGE,
      })
    })
    return new ResultPage(bytes, next)
  },
} satisfies Handlers

/**
 * Returns true if searching one epoch's index takes too long for an RPC thread, and too long to repeat after
 * a pause. The cost is one seek for each address and topic in each run, and a short range has at most one run
 * per block.
 */
export function hasCostlySearch({ addresses, topics }: LogFilter, { from, to }: BlockRange): boolean {
  const terms = topics.reduce((sum, { length }) => sum + length, addresses.length)
  return terms * Math.min(to - from + 1, RUNS_PER_EPOCH) > CHEAP_SEEKS_MAX
}

/** The next log to write, and how many were written before it. */
interface LogCursor extends Cursor {
  readonly number: number
  readonly logIndex: number
  readonly count: number
}
const FIRST_PAGE: LogCursor = { number: 0, logIndex: 0, count: 0 }

interface ReadOptions {
  readonly context: RpcContext
  /** Receives the cached matches, which the output leaves out. A page has none. */
  readonly cached: CachedLogs
  /** Where the page starts. Undefined if the result is not paged. */
  readonly pageStart: LogCursor | undefined
}

/** The state of a scan between two logs. */
interface ScanProgress {
  /** Where the search continues. */
  readonly number: number
  readonly logIndex: number
  /** The matching logs so far, and the output for those that were written. */
  readonly count: number
  readonly bytes: Uint8Array
  readonly next: LogCursor | undefined
}

/**
 * Writes the matching logs, or one page of them. The scan begins where it has paused (`resumed`), or else at
 * the start of its page, or else at the start of the range.
 *
 * @returns the cursor of the next page, if there is one
 * @throws ScanPaused
 */
function writeMatching(
  out: JsonBytes,
  filter: LogFilter,
  { from, to }: BlockRange,
  options: ReadOptions,
): LogCursor | undefined {
  const { storeView, turn } = options.context
  const resumed = turn?.resumed as ScanProgress | undefined
  const writer = createLogWriter(out, filter, { ...options, range: { from, to }, resumed })

  if (resumed !== undefined) out.raw(resumed.bytes)
  else if (!writer.isLaterPage) out.text('[')

  const begin = resumed?.number ?? Math.max(from, options.pageStart?.number ?? 0)
  const isCostly = hasCostlySearch(filter, { from, to })
  const pauseIfOver = (number: number, logIndex: number): void => {
    // Do not pause a costly search inside an indexed epoch, because the next slice would search that epoch
    // again.
    const isAtEpochStart = number % EPOCH_BLOCKS === 0 && logIndex === 0
    if (isCostly && number <= storeView.indexed && !isAtEpochStart) return

    const isTooLargeToPause = writer.length() > PAUSED_BYTES_MAX
    if (isTooLargeToPause || turn?.isOver() !== true) return

    const bytes = concatBytes(...options.cached.insertInto(out.view()))
    const progress = { number, logIndex, count: writer.count(), bytes, next: writer.next() }
    throw new ScanPaused(progress satisfies ScanProgress, bytes.length)
  }

  // Use the cache only for an unpaged scan that has not paused, because a page or a later slice may cover
  // only a part of a block.
  const cache = options.pageStart || resumed ? undefined : logCacheFor(filter, from, options.context)
  const onBlock = (number: number): void => {
    writer.endBlock(cache)
    if (number > begin) pauseIfOver(number, 0)
  }

  let visited = 0
  const visit = (number: number, log: StoredLog): boolean => {
    const wasVisitedBeforePause = number === resumed?.number && log.logIndex < resumed.logIndex
    if (wasVisitedBeforePause) return true

    if (++visited % LOGS_PER_CHECK === 0) pauseIfOver(number, log.logIndex)
    return writer.take(number, log)
  }

  /** The first block that has been neither scanned nor taken from the cache. */
  let unread = begin
  const scanTo = (last: number): void => {
    const range = { from: unread, to: last, firstIndex: resumed?.logIndex ?? 0 }
    if (unread <= last)
      visitCandidates(filter, range, { context: options.context, onBlock, onLog: pauseIfOver }, visit)
    writer.endBlock(cache)
    unread = last + 1
  }

  // Take each cached block from the cache, and scan the blocks in between.
  for (let number = begin; cache !== undefined && number <= to; number++) {
    const logs = cache.get(number)
    if (logs === undefined) continue
    scanTo(number - 1)
    if (writer.takeAll(logs)) unread++
  }
  scanTo(to)

  if (writer.next() === undefined) out.text(']')
  return writer.next()
}

interface Scan {
  readonly context: Pick<RpcContext, 'storeView' | 'pace' | 'cache' | 'head'>
  /** Called periodically with a block number, when exactly the candidates below that block have been visited. */
  readonly onBlock?: (number: number) => void
  /** Called likewise within a large block, when exactly the candidates before a log have been visited. */
  readonly onLog?: (number: number, logIndex: number) => void
}

/**
 * Visits the logs that may match, in order, until `visit` returns false.
 *
 * @param range.firstIndex logs of the first block before this one may be skipped
 * @returns true if all candidates were visited
 */
export function visitCandidates(
  filter: LogFilter,
  { from, to, firstIndex = 0 }: BlockRange & { readonly firstIndex?: number },
  { context: { storeView, pace, cache, head }, onBlock, onLog }: Scan,
  visit: (number: number, log: StoredLog) => boolean,
): boolean {
  const search = new LogSearch(filter, pace)
  const indexedTo = search.isUnfiltered() ? from - 1 : Math.min(to, storeView.indexed)

  let shouldContinue = true
  let reached = from
  const take = (number: number, log: StoredLog): boolean => {
    if (number > reached) {
      reached = number
      onBlock?.(number)
    }
    shouldContinue = visit(number, log)
    return shouldContinue
  }

  let searched = 0
  for (const [first, last] of epochsOf(from, indexedTo)) {
    reached = first
    onBlock?.(first)

    // Prefetch `PREFETCHED_EPOCHS` epochs at a time, starting at the second, so that a search which ends in
    // the first epoch loads no others.
    const startsBatch = searched++ % PREFETCHED_EPOCHS === 1
    if (startsBatch && !hasCostlySearch(filter, { from, to }))
      prefetchEpochs(search, { from: first, to: indexedTo }, storeView)

    storeView.indexedLogs(search, { from: first, to: last }, take)
    if (!shouldContinue) return false
    pace()
  }

  // Scan the blocks that the index does not cover, using their blooms.
  for (let number = Math.max(from, indexedTo + 1); number <= to; number++) {
    reached = number
    onBlock?.(number)

    const start = { number, firstIndex: number === from ? firstIndex : 0 }
    const takeLog = (log: StoredLog): boolean => take(number, log)
    const mayHaveLogs = search.isUnfiltered() || mayHaveMatch(filter, storeView, number)
    const isShared = !search.isUnfiltered() && head.head.number - number < RECENT_BLOCKS
    const onPart = (logIndex: number): void => onLog?.(number, logIndex)
    if (mayHaveLogs && isShared) visitRecentLogs(filter, start, { storeView, cache, onPart }, takeLog)
    else if (mayHaveLogs) storeView.logs(number, takeLog, start.firstIndex)

    if (!shouldContinue) return false
    pace()
  }
  return true
}

/**
 * Loads into the page cache the index and the first candidate log of each of a range's first
 * `PREFETCHED_EPOCHS` epochs.
 */
function prefetchEpochs(search: LogSearch, range: BlockRange, storeView: RpcContext['storeView']): void {
  const epochs = [
    ...epochsOf(range.from, Math.min(range.to, range.from + PREFETCHED_EPOCHS * EPOCH_BLOCKS - 1)),
  ]

  if (!storeView.pageCache.isWorthSampling(epochs.length)) return
  storeView.pageCache.prefetch(epochs, ([from, to]) =>
    storeView.indexedLogs(search, { from, to }, (number, log) => {
      storeView.logContext(number)?.transactionHash(log.transactionIndex)
      return false
    }),
  )
}

/**
 * Returns false if a block's bloom rules out a match. The bloom of a block with unknown fields or without
 * trusted rules is ignored, because a fork may stop filling it (EIP-7668).
 */
function mayHaveMatch(filter: LogFilter, storeView: RpcContext['storeView'], number: number): boolean {
  const { logsBloom, hasUnknownFields } = headerAt({ storeView }, number)
  return mayMatch(filter, logsBloom) || hasUnknownFields === true || storeView.isWithoutRules(number)
}

/**
 * Resolves a filter's block range, and checks it against the limits.
 *
 * @throws RpcFailure with geth's error; ForwardRequired
 */
function rangeOf(filter: LogFilter, context: RpcContext): BlockRange {
  checkAlternatives(filter, context.settings.logQueryLimit)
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
    forwardPending(begin, context)
  // Compare the resolved ends, where `latest` counts as higher than any number, even the head's.
  if (height(begin, context) > height(end, context)) throw invalidRange()

  // Check the length before looking up the blocks. The lookup forwards a range that starts before the store's
  // oldest block, and a range that is too long must be rejected instead.
  const numberOf = (selector: NumberSelector): number =>
    isLatest(selector) ? context.head.head.number : height(selector, context)
  const lowest = numberOf(begin)
  checkLength({ from: lowest, to: numberOf(end) }, context)

  // Do not look up the first block again when resuming a scan or reading a later page, because the blocks
  // already scanned may have been pruned since.
  const reached = (context.turn?.resumed ?? context.paging?.from) as LogCursor | undefined
  const isResumingInStore = reached !== undefined && reached.number >= context.storeView.chainFrom
  const from = isResumingInStore ? lowest : findNumber(context, begin)
  // `findNumber` returns undefined for a block above the head, so such a range up to `latest` is reversed.
  if (from === undefined && isLatest(end)) throw invalidRange()

  const to = findNumber(context, end)
  if (from === undefined || to === undefined)
    throw failed('invalidParams', 'block range extends beyond current head block')
  return { from, to }
}

/**
 * Forwards a range that includes `pending` to the node, which may have pending logs, as from flashblocks. If
 * no node serves the call, the caller gets geth's error for such a range. It gets that error at once if the
 * range begins at `safe` or `finalized` before any finality has been reported.
 */
function forwardPending(begin: NumberSelector, context: RpcContext): never {
  const refusal = failed('invalidParams', 'pending logs are not supported')
  if (isUnsetFinalityTag(context, begin)) throw refusal

  const to = context.head.head.number
  checkLength({ from: Math.min(height(begin, context), to), to }, context)
  throw new ForwardRequired({ reason: 'pending', error: refusal.error })
}

function checkLength({ from, to }: BlockRange, { settings }: RpcContext): void {
  const { filterBlocksMax, logRangeLimit } = settings
  if (exceeds(to - from + 1, filterBlocksMax)) throw tooManyBlocks(filterBlocksMax, from)
  if (exceeds(to - from, logRangeLimit)) throw overRangeLimit(logRangeLimit)
}

function isLatest(selector: BlockSelector): boolean {
  return selector.kind === 'tag' && selector.tag === 'latest'
}

/**
 * Returns the block number for comparing the ends of a range, with `latest` as infinity.
 *
 * @throws RpcFailure if `safe` or `finalized` is not set yet; the message differs from that of other methods
 */
function height(selector: NumberSelector, { head, storeView }: RpcContext): number {
  if (selector.kind === 'number') return selector.number
  switch (selector.tag) {
    case 'earliest':
      return earliestNumber(storeView)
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
 * the logs that do not fit on it, so that a query with too many logs is rejected before any byte is sent.
 * That limit does not apply to a single block, since the caller could not narrow the range further.
 */
function createLogWriter(
  out: JsonBytes,
  filter: LogFilter,
  {
    context,
    cached,
    pageStart,
    range,
    resumed,
  }: ReadOptions & { readonly range: BlockRange; readonly resumed: ScanProgress | undefined },
) {
  const { storeView, pace, settings } = context
  const matches = logTestOf(filter)
  const isLaterPage = pageStart !== undefined && pageStart.count > 0
  /** The limit on the number of logs, where 0 means that none applies. */
  const logsMax = range.from === range.to || isLaterPage ? 0 : settings.logsMax
  const bytesMax = pageStart === undefined ? UNPAGED_BYTES_MAX : PAGE_BYTES_MAX

  let count = resumed?.count ?? pageStart?.count ?? 0
  /** The cursor of the next page. It is set once this page is full. */
  let next = resumed?.next
  let block: LogContext | undefined
  let shared = createLogContext(PLACEHOLDER_BLOCK)
  /** The output offset of the current block's first log, and the number of logs written before it. */
  let start = { at: 0, count: 0 }

  const length = (): number => out.length + cached.length
  const write = (number: number, log: StoredLog): void => {
    if (block?.number !== number) {
      block = storeView.logContext(number)
      assertStored(block !== undefined, 'the block of a log is stored')
      shared = createLogContext(block, changedLogFields(block.timestamp, block.changes))
      start = { at: out.length + (count > 0 ? JSON_TEXT.comma.length : 0), count }
    }

    const { transactionIndex, logIndex } = log
    const transactionHash = block.transactionHash(transactionIndex)
    assertStored(transactionHash !== undefined, 'the transaction of a log is stored')
    if (count > 0) out.put(JSON_TEXT.comma)
    writeRawLog(out, shared, log, { transactionHash, transactionIndex, logIndex })
  }

  return {
    isLaterPage,
    length,
    next: () => next,
    count: () => count,
    /** Caches the current block's matches. Call it once all logs of that block have been passed to `take`. */
    endBlock(cache: LogCache | undefined): void {
      if (block) cache?.set(block.number, { count: count - start.count, json: out.view().subarray(start.at) })
      block = undefined
    },

    /**
     * Adds a block's cached matches to an unpaged result. If they would exceed a limit, it adds nothing
     * and returns false, so that the block is scanned and `take` enforces the limit.
     */
    takeAll(logs: BlockLogs): boolean {
      if (exceeds(count + logs.count, logsMax) || length() + logs.json.length > PAUSED_BYTES_MAX) return false

      if (count > 0) out.put(JSON_TEXT.comma)
      cached.add(out.length, logs.json)
      count += logs.count
      return true
    },

    /** Writes a candidate log if it matches, or only counts it once the page is full. Returns false to end the scan. */
    take(number: number, log: StoredLog): boolean {
      pace()
      const isOnEarlierPage =
        pageStart !== undefined && number === pageStart.number && log.logIndex < pageStart.logIndex
      if (isOnEarlierPage || !matches(log)) return true

      if (exceeds(count + 1, logsMax)) throw tooManyLogs(logsMax, { from: range.from, to: number - 1 })
      // Offload a result that is too large to pause, because only a compute thread can split it into pages.
      if (length() > PAUSED_BYTES_MAX) context.offloadNow?.()

      // At the size limit, reject an unpaged result, or end the page before this log.
      if (next === undefined && length() > bytesMax) {
        if (pageStart === undefined) throw logsTooLarge({ from: range.from, to: number - 1 })
        next = { number, logIndex: log.logIndex, count }
      }

      // Once the page is full, go on only to count the logs against `logsMax`, if that limit applies.
      const isPageFull = next !== undefined
      if (isPageFull && logsMax === 0) return false

      if (!isPageFull) write(number, log)
      count++
      return true
    },
  }
}

/** Initializes a writer's shared fields until it reads its first block. */
const PLACEHOLDER_BLOCK = { hash: '0x' as BlockHash, number: 0, timestamp: 0 }
