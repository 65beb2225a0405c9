/**
 * Splits a log query at the oldest block of a replica. A node serves the older part, and a replica the
 * rest, at the request's head. The older part stays the same while the head moves, so a master can cache it.
 *
 * The replica has already checked the length of the whole range, and the limit on logs applies to the joined result.
 */
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { logsTooLarge, tooManyLogs } from '#ethereum/rpc/server/size-errors.ts'
import type { Caller } from '#cluster/link/requests.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { withinLogLimits } from './log-limits.ts'
import { type ForwardResponse, readResponse, toForwardResponse } from './master-request.ts'
import { type Call, ownCall } from '#gateway/calls/calls.ts'
import type { CallRoute, Served } from './call-route.ts'

/** Serves a log query that no replica has served, in two parts if replicas have its newer blocks. */
export async function readSplitLogs(route: CallRoute, logsMax: number, caller: Caller): Promise<Served> {
  // Split only if a replica has passed the query on (`lack`) because it starts before the stored blocks, and
  // the rest of its range lies between the replicas' oldest block and the head.
  const { call, head, lack } = route
  const { from = Infinity, to = 0 } = needOf(call, { head }).range ?? {}
  const oldest = route.oldestLogs()
  const spansOldest = from < oldest && oldest <= to && to <= head.head.number
  if (lack?.reason !== 'old_block' || !spansOldest) return route.fromAnySource()

  caller.explain?.(`split eth_getLogs at the replicas' oldest block, ${oldest}`)
  const [filter] = call.params as [object]
  const part = (first: number, last: number): Call =>
    ownCall(call.method, [{ ...filter, fromBlock: quantityText(first), toBlock: quantityText(last) }])

  // Read the older part from a node. A result that has to be streamed is too large to be joined.
  const [pinned] = route.pinned.params as [object]
  const older = await route.fromAnySource({ params: [{ ...pinned, toBlock: quantityText(oldest - 1) }] })
  if (older.kind === 'result' && older.streamed !== undefined) {
    older.streamed.stream.cancel()
    return toForwardResponse(logsTooLarge({ from, to: oldest - 1 }))
  }
  if (older.kind !== 'result' || !older.json.startsWith('[')) return older

  // Read the recent part from a replica, and join the two.
  const readRecent = async (last: number): Promise<ForwardResponse> => {
    const rest = route.beside(part(oldest, last))
    // Split again if no replica serves it, because the replicas may have pruned further blocks in the
    // meantime.
    const served = (await rest.fromReplicas()) ?? (await readSplitLogs(rest, logsMax, caller))
    // If a source has left the chain of the request's head, that concerns the whole query.
    route.isStale ||= rest.isStale
    return served.kind === 'responded' ? readResponse(served.json) : (served as ForwardResponse)
  }
  const joinUpTo = (last: number, recent: ForwardResponse): ForwardResponse =>
    withinLogLimits({ ...part(from, last), head }, join(older, recent), logsMax)
  const recent = await readRecent(to)
  if (recent.kind === 'result') return joinUpTo(to, recent)

  // The recent part has failed. If it was too large in bytes, suggest the older part as the caller's next
  // range. If it had too many logs, the replica suggests an earlier last block (`data.to`). The older logs
  // count towards the limit too, so read up to that block, and pass the suggestion on only if both parts fit
  // together.
  const { code, data } = JSON.parse(recent.json) as RpcError
  if (code === CODE.tooLarge) return toForwardResponse(logsTooLarge({ from, to: oldest - 1 }))
  const suggested = Number((data as { readonly to?: unknown } | undefined)?.to)
  if (Number.isNaN(suggested)) return recent

  const fitting = await readRecent(Math.max(oldest, suggested))
  if (fitting.kind === 'error') return toForwardResponse(tooManyLogs(logsMax, { from, to: oldest - 1 }))
  const joined = joinUpTo(suggested, fitting)
  return joined.kind === 'error' ? joined : toForwardResponse(tooManyLogs(logsMax, { from, to: suggested }))
}

/** Concatenates two lists of logs without parsing them. Returns `recent` if that is not a list. */
function join(older: ForwardResponse, recent: ForwardResponse): ForwardResponse {
  if (recent.kind === 'error' || !recent.json.startsWith('[')) return recent
  const lists = [older, recent].map(({ json }) => json.slice(1, -1)).filter((list) => list !== '')
  return { ...older, json: `[${lists.join()}]`, ...(recent.isUpstream && { isUpstream: true }) }
}
