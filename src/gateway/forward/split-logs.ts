/**
 * Splits a log query at the oldest block of a replica. A node serves the older part, and a replica the
 * rest, at the request's head. The older part stays the same while the head moves, so a master can cache it.
 *
 * The replica has already checked the length of the whole range, and the limit on logs applies to the joined result.
 * Either part may be streamed, and the result then is too, so it may be as large as each server allows. A part that a
 * replica streams cannot be counted before it is sent, so the limit applies to it separately.
 */
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { type BlockRange, logsTooLarge, tooManyLogs } from '#ethereum/rpc/server/size-errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { countLogs } from '#ethereum/rpc/client/large-responses.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Caller } from '#cluster/link/requests.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { isList, joinLists } from './join-lists.ts'
import { withinLogLimits } from './log-limits.ts'
import {
  type ForwardResponse,
  gatewayError,
  isForwarded,
  readResponse,
  readStream,
  toForwardResponse,
} from './master-request.ts'
import { type Call, ownCall } from '#gateway/calls/calls.ts'
import type { CallRoute, Served } from './call-route.ts'

/** Serves a log query that no replica has served, in two parts if replicas have its newer blocks. */
export async function readSplitLogs(route: CallRoute, logsMax: number, caller: Caller): Promise<Served> {
  const { call, head } = route
  const range = splitRangeOf(route)
  if (range === undefined) return route.fromAnySource()

  const { from, oldest, to } = range
  caller.explain?.(`split eth_getLogs at the replicas' oldest block, ${oldest}`)
  const [filter] = call.params as [object]
  const part = (first: number, last: number): Call =>
    ownCall(call.method, [{ ...filter, fromBlock: quantityText(first), toBlock: quantityText(last) }])

  // Read the older part from a node.
  const [pinned] = route.pinned.params as [object]
  const older = await route.fromAnySource({ params: [{ ...pinned, toBlock: quantityText(oldest - 1) }] })
  if (!isForwarded(older) || !isList(older)) return older

  // Read the recent part from a replica, and join the two.
  const readRecent = async (last: number): Promise<ForwardResponse> =>
    toResponse(
      // Split again if no replica serves it, because the replicas may have pruned further blocks in the
      // meantime.
      await route.readRest(
        part(oldest, last),
        older,
        async (rest) => (await rest.fromReplicas()) ?? readSplitLogs(rest, logsMax, caller),
      ),
    )
  const joinUpTo = (last: number, recent: ForwardResponse): ForwardResponse =>
    withinLogLimits({ ...part(from, last), head }, joinLogs(older, recent), logsMax)
  const recent = await readRecent(to)
  if (isList(recent)) return joinUpTo(to, recent)

  older.streamed?.stream.cancel()
  if (recent.kind === 'result') return recent

  // The recent part has failed. If it was too large in bytes, suggest the older part as the caller's next
  // range. If it had too many logs, the replica suggests an earlier last block. The older logs count towards
  // the limit too, so read up to that block, and pass the suggestion on only if both parts fit together.
  const { code, data } = JSON.parse(recent.json) as RpcError
  if (code === CODE.tooLarge) return toForwardResponse(logsTooLarge({ from, to: oldest - 1 }))
  const suggested = lastBlockIn(data)
  if (Number.isNaN(suggested)) return recent

  const suggest = (last: number) => toForwardResponse(tooManyLogs(logsMax, { from, to: last }))
  if (older.streamed !== undefined) return suggest(oldest - 1)

  const fitting = await readRecent(Math.max(oldest, suggested))
  fitting.streamed?.stream.cancel()
  if (!fitting.json.startsWith('[')) return suggest(oldest - 1)

  const joined = joinUpTo(suggested, fitting)
  return joined.kind === 'error' ? joined : suggest(suggested)
}

/**
 * Returns a query's range and the replicas' oldest block, if a replica has passed the query on because it starts before
 * the stored blocks, and the rest of its range lies between that block and the head.
 */
function splitRangeOf(route: CallRoute): (BlockRange & { readonly oldest: number }) | undefined {
  const { call, head, lack } = route
  const { from = Infinity, to = 0 } = needOf(call, { head }).range ?? {}
  const oldest = route.oldestLogs()
  const spansOldest = from < oldest && oldest <= to && to <= head.head.number
  return lack?.reason === 'old_block' && spansOldest ? { from, oldest, to } : undefined
}

/** Returns the end of the range that an error's `data` suggests, or NaN. */
function lastBlockIn(data: unknown): number {
  return Number((data as { readonly to?: unknown } | undefined)?.to)
}

/** Converts the response of any source to a call with id 1. */
async function toResponse(served: Served): Promise<ForwardResponse> {
  if (isForwarded(served)) return served
  if (served.kind !== 'streamed') return readResponse((served as { readonly json: string }).json)

  const { value } = await readStream(served.stream, { mayStream: true }, (rest) => rest)
  return value ?? gatewayError(retryError('no_replica'))
}

/**
 * Joins two lists of logs, and counts those of a streamed result. A replica does not count what it streams, but has
 * applied the limit to that part itself.
 */
function joinLogs(older: ForwardResponse, recent: ForwardResponse): ForwardResponse {
  const joined = joinLists(older, recent)
  if (joined.streamed === undefined) return joined

  const countOf = ({ json, streamed }: ForwardResponse) =>
    streamed ? (streamed.logs ?? 0) : countLogs(utf8(json))
  return { ...joined, streamed: { ...joined.streamed, logs: countOf(older) + countOf(recent) } }
}
