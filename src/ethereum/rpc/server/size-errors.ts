/**
 * The errors for a query or result that is too large. Indexers and proxies match these messages to decide whether
 * to split a query, so each consists of phrases of geth, reth or Infura, to the letter (size-errors.test.ts). None
 * has the code -32005, which libraries take as a request to send the same query again.
 */
import { failed, type RpcFailure } from './errors.ts'

export interface BlockRange {
  readonly from: number
  readonly to: number
}

/** Rejects a log query from block `from` that spans more than `blocksMax` blocks. */
export function tooManyBlocks(blocksMax: number, from: number): RpcFailure {
  const range = { from, to: from + blocksMax - 1 }
  return suggestRange('invalidParams', `query exceeds max block range ${blocksMax}`, range)
}

/** Rejects a log query as geth does under `--rpc.rangelimit`. */
export function overRangeLimit(rangeLimit: number): RpcFailure {
  return failed('invalidParams', `exceed maximum block range ${rangeLimit}`)
}

/** Rejects a log query that matches more than `logsMax` logs, and suggests a range that does not. */
export function tooManyLogs(logsMax: number, shorter: BlockRange): RpcFailure {
  return suggestRange('invalidParams', `query returned more than ${logsMax} results`, shorter)
}

/** Rejects a log query whose result does not fit in memory, and suggests a shorter range. */
export function logsTooLarge(shorter: BlockRange): RpcFailure {
  const message = 'response too large: query returned more than can be buffered'
  return suggestRange('tooLarge', message, shorter)
}

/** Rejects a `trace_filter` whose last block is more than `blocksMax` after its first, as reth does. */
export function traceRangeTooLarge(blocksMax: number): RpcFailure {
  return failed('invalidParams', `Block range too large; currently limited to ${blocksMax} blocks`)
}

/** The limits on a trace or a simulation, as their errors name them. */
const SIZE_LIMITS = {
  option: 'the limit of --max-response-size',
  memory: 'and the replica has no memory for more (see --max-memory)',
  unstreamed: 'the limit of a response that is not streamed, as in a batch',
} as const

export type SizeLimit = keyof typeof SIZE_LIMITS

/** Rejects a trace that needs more than `bytesMax` bytes. */
export function traceTooLarge(bytesMax: number, limit: SizeLimit): RpcFailure {
  return failed(
    'tooLarge',
    `response too large: the trace has more than ${bytesMax} bytes, ${SIZE_LIMITS[limit]}. Trace fewer blocks or a single transaction, or leave out memory, stack or subcalls`,
  )
}

/** Rejects a sequence of calls whose results need more than `bytesMax` bytes. */
export function resultsTooLarge(bytesMax: number, limit: SizeLimit): RpcFailure {
  return failed(
    'tooLarge',
    `response too large: the results have more than ${bytesMax} bytes, ${SIZE_LIMITS[limit]}. Send fewer calls`,
  )
}

/** Returns true for the message of any of the errors above. */
export function isSizeError(message: string): boolean {
  return /^(query (exceeds|returned more)|exceed maximum block range|response too large|Block range too large)/.test(
    message,
  )
}

function suggestRange(code: 'invalidParams' | 'tooLarge', reason: string, range: BlockRange): RpcFailure {
  const from = `0x${range.from.toString(16)}`
  const to = `0x${Math.max(range.from, range.to).toString(16)}`
  return failed(code, `${reason}. Try with this block range [${from}, ${to}].`, { from, to })
}
