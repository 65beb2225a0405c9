/**
 * geth and reth implement Parity's trace_* methods with different parameters, results and errors, and a
 * cluster serves one of these two *formats*. This file recognises a server's format, and checks blocks and
 * ranges as geth's format requires.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { exceeds } from '#ethereum/chain/client-settings.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import type { BlockSelector, NumberSelector } from '#ethereum/rpc/decode/params.ts'
import type { TraceFilter } from '#ethereum/rpc/decode/trace-filter.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { CODE, failed, type RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { type BlockRange, traceRangeTooLarge } from '#ethereum/rpc/server/size-errors.ts'

const NO_TRANSACTION = `0x${'00'.repeat(32)}`
const BLOCKS_MAX = rpcLimits.gethTraceFilterBlocksMax.value
const TRACES_MAX = rpcLimits.gethTraceFilterTracesMax.value
const PROBE_RETRIES = 3
const MAYBE_TRANSIENT: readonly unknown[] = [CODE.timeout, CODE.internal, CODE.limit]

/**
 * Returns true if a method exists in both formats, so that only a server with the cluster's format may serve
 * it.
 */
export function hasTraceFormat(method: string): boolean {
  return method.startsWith('trace_') && (Object.hasOwn(METHODS, method) || method === 'trace_rawTransaction')
}

/**
 * Finds the format of a server's trace_*, or returns undefined if it has none. Only geth's rejects a trace type that
 * is repeated. The calls name no existing transaction, so they execute nothing and work while a node syncs.
 *
 * @param request resolves to the code of a call's error, if it has one
 */
export async function probeTraceFormat(
  request: (method: string, params: readonly unknown[]) => Promise<number | 'unsupported' | undefined>,
): Promise<TraceFormat | undefined> {
  const replay = (...types: string[]) => request('trace_replayTransaction', [NO_TRANSACTION, types])
  let repeated = await replay('trace', 'trace')

  // Retry after an error that may be transient, so that a busy geth is not mistaken for reth. Limit the retries, because
  // other execution clients may use the same codes for the unknown transaction.
  for (let retries = 0; retries < PROBE_RETRIES && MAYBE_TRANSIENT.includes(repeated); retries++)
    repeated = await replay('trace', 'trace')

  if (repeated === 'unsupported') return undefined
  return repeated === CODE.invalidParams && (await replay('trace')) !== repeated ? 'geth' : 'reth'
}

/** Returns the error of geth's trace_* for a block that does not exist. */
export function gethUnknownBlock(where: BlockSelector): RpcFailure {
  if (where.kind === 'tag') return failed('notFound', `${where.tag} block not found`)
  const name = where.kind === 'hash' ? where.hash : quantityText(where.exact ?? where.number)
  return failed('notFound', `block ${name} not found`)
}

/**
 * Resolves the range of a `trace_filter` in geth's format, and checks its limits.
 *
 * @param distanceMax the operator's limit on `toBlock - fromBlock`. Unless it is 0, it replaces geth's limit.
 * @throws RpcFailure
 */
export function gethFilterRange(filter: TraceFilter, heads: HeadContext, distanceMax: number): BlockRange {
  const from = numberOf(filter.from, heads)
  const to = numberOf(filter.to, heads)

  if (from > to) throw failed('invalidParams', 'fromBlock exceeds toBlock')
  if (exceeds(to - from, distanceMax)) throw traceRangeTooLarge(distanceMax)
  if (distanceMax === 0 && to - from >= BLOCKS_MAX)
    throw failed('invalidParams', `trace_filter range exceeds ${BLOCKS_MAX} blocks`)
  if (filter.count > TRACES_MAX && filter.count !== Infinity)
    throw failed('invalidParams', `trace_filter count exceeds ${TRACES_MAX}`)
  return { from, to }
}

function numberOf(end: NumberSelector, heads: HeadContext): number {
  const head = heads.head.number
  if (end.kind === 'number') {
    if (end.number <= head) return end.number
    throw failed('invalidParams', `block ${end.exact ?? end.number} is beyond the current head ${head}`)
  }

  if (end.tag === 'pending') throw failed('invalidParams', 'pending is not a valid trace_filter bound')
  if (end.tag === 'latest' || end.tag === 'earliest') return end.tag === 'latest' ? head : 0
  if (heads[end.tag].number === 0) throw failed('invalidParams', `block ${end.tag} not found`)
  return heads[end.tag].number
}
