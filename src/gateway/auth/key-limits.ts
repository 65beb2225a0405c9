/** Enforces an API key's limit on the block range of a query, before the query reaches a replica or a node. */
import type { HeadContext } from '#chain/block/head-context.ts'
import { exceeds } from '#chain/client-settings.ts'
import { logFilter } from '#rpc/decode/filter.ts'
import { type BlockSelector, LATEST, readParams, required } from '#rpc/decode/params.ts'
import { traceFilter } from '#rpc/decode/trace-filter.ts'
import { RpcFailure } from '#rpc/errors.ts'
import { tooManyBlocks } from '#rpc/size-errors.ts'
import { type Call, type Calls, failure, isSettled, type Settled } from '#gateway/forward/calls.ts'
import { retryError } from '#rpc/retry-reasons.ts'

export function queriesRange(item: Call | Settled): item is Call {
  return !isSettled(item) && (item.method === 'eth_getLogs' || item.method === 'trace_filter')
}

/** Returns the calls with an error in place of each query that spans more than `blocksMax` blocks at this head. */
export function limitRanges(calls: Calls, blocksMax: number, head: HeadContext | undefined): Calls {
  const items = calls.items.map((item) => {
    if (!queriesRange(item)) return item
    if (head === undefined) return failure(item, retryError('no_replica'))
    const [from = 0, to = 0] = endsOf(item).map((end, i) => numberOf(end, head) ?? i * head.head.number)
    return exceeds(to - from + 1, blocksMax) ? failure(item, tooManyBlocks(blocksMax, from).error) : item
  })
  return { ...calls, items }
}

/** Returns the first and last block of a query, or nothing if it names a single block or is invalid. */
function endsOf({ method, params }: Call): readonly BlockSelector[] {
  try {
    if (method === 'trace_filter') {
      const [{ from, to }] = readParams(params, required(traceFilter))
      return [from, to]
    }
    const [{ where }] = readParams(params, required(logFilter))
    return where.kind === 'block' ? [] : [where.from ?? LATEST, where.to ?? LATEST]
  } catch (error) {
    if (error instanceof RpcFailure) return [] // a replica reports it
    throw error
  }
}

/** Returns undefined for a block hash, which the gateway cannot resolve. */
function numberOf(selector: BlockSelector, head: HeadContext): number | undefined {
  if (selector.kind !== 'tag') return selector.kind === 'number' ? selector.number : undefined
  const { tag } = selector
  return tag === 'earliest' ? 0 : head[tag === 'safe' || tag === 'finalized' ? tag : 'head'].number
}
