/** Enforces an API key's limit on the block range of a query, before the query reaches a replica or a node. */
import type { HeadContext } from '#chain/block/head-context.ts'
import { exceeds } from '#chain/client-settings.ts'
import { tooManyBlocks } from '#rpc/size-errors.ts'
import { type Call, type Calls, failure, isSettled, type Settled } from '#gateway/forward/calls.ts'
import { retryError } from '#rpc/retry-reasons.ts'
import { queriedRange } from '#rpc/need.ts'
import { isValidCall } from '#rpc/check-params.ts'

export function queriesRange(item: Call | Settled): item is Call {
  return !isSettled(item) && (item.method === 'eth_getLogs' || item.method === 'trace_filter')
}

/** Returns the calls with an error in place of each query that spans more than `blocksMax` blocks at this head. */
export function limitRanges(calls: Calls, blocksMax: number, head: HeadContext | undefined): Calls {
  const items = calls.items.map((item) => {
    // Whoever serves an invalid query reports it.
    if (!queriesRange(item) || !isValidCall(item.method, item.given)) return item
    if (head === undefined) return failure(item, retryError('no_replica'))
    const { from, to } = queriedRange(item, head)
    return exceeds(to - from + 1, blocksMax) ? failure(item, tooManyBlocks(blocksMax, from).error) : item
  })
  return { ...calls, items }
}
