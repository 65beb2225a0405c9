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
 * the logs cannot be counted. The limit applies only to an `eth_getLogs` over several blocks.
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

  // Reject a streamed result that is large enough to exceed the limit, because its logs cannot be counted.
  const mayExceed = exceeds((response.streamed?.bytes ?? 0) / LOG_CHARACTERS_MIN, logsMax)
  if (mayExceed) response.streamed?.stream.cancel()
  if (response.errorKind === 'tooLarge' || mayExceed)
    return toForwardResponse({ error: logsTooLarge({ from, to: Math.floor((from + to) / 2) }).error })

  if (response.kind !== 'result' || !exceeds(response.json.length / LOG_CHARACTERS_MIN, logsMax))
    return response

  const excess = (JSON.parse(response.json) as readonly { readonly blockNumber?: unknown }[])[logsMax]
  if (excess === undefined) return response
  return toForwardResponse({
    error: tooManyLogs(logsMax, { from, to: Number(excess.blockNumber) - 1 }).error,
  })
}
