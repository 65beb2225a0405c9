/** Applies the endpoint's limits to the logs that an execution client or an upstream has returned. */
import { exceeds } from '#chain/client-settings.ts'
import { type BlockRange, logsTooLarge, tooManyLogs } from '#rpc/size-errors.ts'
import { type ForwardRequest, type ForwardResponse, toForwardResponse } from './master-request.ts'

/** No log's JSON is shorter, so most results need not be parsed to be counted. */
const LOG_CHARACTERS_MIN = 256

/**
 * Returns the response to a forwarded call, or the error that a replica would return for so many logs. The error for
 * a result that was too large to be received suggests half of the range.
 *
 * @param request with its range pinned to block numbers
 */
export function withinLogLimits(
  request: ForwardRequest,
  response: ForwardResponse,
  logsMax: number,
): ForwardResponse {
  const range = request.method === 'eth_getLogs' ? rangeOf(request.params) : undefined
  if (range === undefined || range.from >= range.to) return response
  const { from, to } = range
  if (response.errorKind === 'tooLarge' && to < Infinity)
    return toForwardResponse({ error: logsTooLarge({ from, to: Math.floor((from + to) / 2) }).error })
  if (response.kind !== 'result' || !exceeds(response.json.length / LOG_CHARACTERS_MIN, logsMax))
    return response
  const excess = (JSON.parse(response.json) as readonly { readonly blockNumber?: unknown }[])[logsMax]
  if (excess === undefined) return response
  return toForwardResponse({
    error: tooManyLogs(logsMax, { from, to: Number(excess.blockNumber) - 1 }).error,
  })
}

/** Returns the range of a log query whose tags have been pinned. */
export function rangeOf(params: unknown): BlockRange | undefined {
  const { fromBlock, toBlock } = (Array.isArray(params) && params[0]) || {}
  const [from, to] = [
    fromBlock === 'earliest' ? 0 : Number(fromBlock),
    toBlock === 'pending' ? Infinity : Number(toBlock),
  ]
  return Number.isSafeInteger(from) && (Number.isSafeInteger(to) || toBlock === 'pending')
    ? { from, to }
    : undefined
}
