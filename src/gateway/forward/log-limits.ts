/**
 * Applies the replicas' limit on the number of logs in a result to the logs that a node or an upstream has
 * returned.
 */
import { exceeds } from '#ethereum/chain/client-settings.ts'
import { logsTooLarge, tooManyLogs } from '#ethereum/rpc/server/size-errors.ts'
import { queriedRange } from '#ethereum/rpc/methods/need.ts'
import { type ForwardRequest, type ForwardResponse, toForwardResponse } from './master-request.ts'

/**
 * A lower bound on the length of one log's JSON. It lets most results pass the limit without being parsed.
 */
const LOG_CHARACTERS_MIN = 256

/**
 * Returns the response to a forwarded call, or the error that a replica would return for more than `logsMax`
 * logs. That error suggests a shorter range: up to the last block whose logs all fit, or the first half if
 * the result is streamed. The limit applies only to an `eth_getLogs` over several blocks.
 */
export function withinLogLimits(
  request: ForwardRequest,
  response: ForwardResponse,
  logsMax: number,
): ForwardResponse {
  const { method, head } = request
  const range = method === 'eth_getLogs' && head !== undefined ? queriedRange(request, head) : undefined
  if (range === undefined || range.from >= range.to) return response
  const { from, to } = range

  // Reject a streamed result with too many logs. If its master has not counted them, judge by its size.
  const { bytes = 0, logs = bytes / LOG_CHARACTERS_MIN } = response.streamed ?? {}
  const mayExceed = exceeds(logs, logsMax)
  if (mayExceed) response.streamed?.stream.cancel()

  const firstHalf = { from, to: Math.floor((from + to) / 2) }
  if (mayExceed) return toForwardResponse({ error: tooManyLogs(logsMax, firstHalf).error })
  if (response.errorKind === 'tooLarge') return toForwardResponse({ error: logsTooLarge(firstHalf).error })

  if (response.kind !== 'result' || !exceeds(response.json.length / LOG_CHARACTERS_MIN, logsMax))
    return response

  const excess = (JSON.parse(response.json) as readonly { readonly blockNumber?: unknown }[])[logsMax]
  if (excess === undefined) return response
  return toForwardResponse({
    error: tooManyLogs(logsMax, { from, to: Number(excess.blockNumber) - 1 }).error,
  })
}
