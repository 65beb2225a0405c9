/** Reads the block range of `eth_getLogs` or `trace_filter` without a store, for the limits that a gateway enforces. */
import type { HeadContext } from '#chain/block/head-context.ts'
import { logFilter } from './decode/filter.ts'
import { type BlockSelector, LATEST, readParams, required } from './decode/params.ts'
import { traceFilter } from './decode/trace-filter.ts'
import type { Call } from './envelope.ts'
import { RpcFailure } from './errors.ts'
import type { BlockRange } from './size-errors.ts'

type Query = Pick<Call, 'method' | 'params'>

/** Returns the blocks that a query spans at this head. An end that is given as a hash counts as that end of the chain. */
export function queriedRange(call: Query, head: HeadContext): BlockRange {
  const [from = 0, to = 0] = endsOf(call).map((end, i) => numberOf(end, head) ?? i * head.head.number)
  return { from, to }
}

/** Returns the first and last block of a query, or nothing if it names a single block or is invalid. */
function endsOf({ method, params }: Query): readonly BlockSelector[] {
  try {
    if (method === 'trace_filter') {
      const [{ from, to }] = readParams(params, required(traceFilter))
      return [from, to]
    }
    const [{ where }] = readParams(params, required(logFilter))
    return where.kind === 'block' ? [] : [where.from ?? LATEST, where.to ?? LATEST]
  } catch (error) {
    if (error instanceof RpcFailure) return [] // whoever serves the call reports it
    throw error
  }
}

/** Returns undefined for a block hash, which the gateway cannot resolve. */
function numberOf(selector: BlockSelector, head: HeadContext): number | undefined {
  if (selector.kind !== 'tag') return selector.kind === 'number' ? selector.number : undefined
  const { tag } = selector
  return tag === 'earliest' ? 0 : head[tag === 'safe' || tag === 'finalized' ? tag : 'head'].number
}
