/** Enforces an API key's limit on the block range of a query, before the query reaches a replica or a node. */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { exceeds } from '#ethereum/chain/client-settings.ts'
import { type BlockRange, tooManyBlocks } from '#ethereum/rpc/server/size-errors.ts'
import {
  type Call,
  type Calls,
  failure,
  inTraceFormat,
  isSettled,
  type Settled,
} from '#gateway/calls/calls.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { queriedRange } from '#ethereum/rpc/methods/need.ts'
import { isValidCall } from '#ethereum/rpc/methods/check-params.ts'
import { hasEffect } from '#ethereum/rpc/methods/effects.ts'
import { oldestBlockOf, parseCursor } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { hasTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'

const RANGE_QUERIES = ['eth_getLogs', 'trace_filter', 'drover_getStateChanges']

/** Returns true if a call reads a range of blocks, so that the key's limit applies to it. */
export function queriesRange(item: Call | Settled): item is Call {
  // Check only the calls for replicas. Creating a filter reads no old block, and a later `eth_getFilterLogs`
  // arrives here as an `eth_getLogs`.
  if (isSettled(item) || item.where !== 'replica') return false
  return RANGE_QUERIES.some((query) => hasEffect(item.method, query))
}

/**
 * Returns the calls with an error in place of each query that spans more than `blocksMax` blocks at this
 * head.
 *
 * A query gets a retryable error if its range cannot be determined yet. That is so without a head, and for
 * `trace_filter` while no replica has reported `traceFormat`, which says whether its parameters are read as
 * in geth or as in reth.
 */
export function limitRanges(
  calls: Calls,
  blocksMax: number,
  {
    head,
    traceFormat,
  }: { readonly head: HeadContext | undefined; readonly traceFormat: TraceFormat | undefined },
): Calls {
  const items = calls.items.map((item) => {
    if (!queriesRange(item)) return item
    if (traceFormat === undefined && hasTraceFormat(item.method))
      return failure(item, retryError('no_replica'))

    // Let an invalid query pass, because the server that gets it returns the right error.
    if (!isValidCall(item.method, item.given, traceFormat)) return item
    if (head === undefined) return failure(item, retryError('no_replica'))

    const { from, to } = rangeOf(inTraceFormat(item, traceFormat), head)
    return exceeds(to - from + 1, blocksMax) ? failure(item, tooManyBlocks(blocksMax, from).error) : item
  })
  return { ...calls, items }
}

/**
 * Returns the blocks that a query spans. The `drover_` queries return their results in pages, and a request
 * for a further page has a cursor, which marks where the last page ended. Its range starts after the oldest
 * block that the cursor names, or at the `fromBlock` of a `drover_getLogs` if that is a later number.
 */
function rangeOf(call: Call, head: HeadContext): BlockRange {
  const range = queriedRange(call, head)
  if (!call.method.startsWith('drover_')) return range

  const [filter, cursorText] = call.params as [{ fromBlock?: unknown }, string?]
  const cursor = parseCursor(cursorText ?? '')
  if (cursor === undefined) return range

  const lowest = call.method === 'drover_getLogs' ? Number(filter?.fromBlock) || 0 : 0
  return { ...range, from: Math.max(oldestBlockOf(cursor) + 1, lowest) }
}
