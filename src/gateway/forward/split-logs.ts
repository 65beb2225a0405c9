/**
 * Splits a log query at the oldest block of a replica. An execution client serves the older part, and a replica the
 * rest, at the request's head. The older part stays the same while the head moves, so a master can cache it.
 *
 * The replica has already checked the length of the whole range, and the limit on logs applies to the joined result.
 */
import { sameBlock } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { fromUtf8 } from '#lib/bytes.ts'
import { faultCode } from '#lib/fault.ts'
import { collectBody } from '#io/net/http.ts'
import { readMasterResponse } from '#link/codec/master-status.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { RpcError } from '#rpc/errors.ts'
import { isSizeError, logsTooLarge, tooManyLogs } from '#rpc/size-errors.ts'
import { requirementsOf } from '#gateway/routing/requirements.ts'
import type { Router } from '#gateway/routing/router.ts'
import type { CallLimits } from './endpoint.ts'
import { rangeOf, withinLogLimits } from './log-limits.ts'
import {
  encodeCall,
  type ForwardRequest,
  type ForwardResponse,
  TOO_LARGE,
  toForwardResponse,
} from './master-request.ts'

export interface SplitQuery {
  readonly older: ForwardRequest
  readonly recent: ForwardRequest
  readonly from: number
  /** The first block of the recent part. */
  readonly oldest: number
}

type Read = (part: ForwardRequest) => Promise<ForwardResponse | undefined>

/** Returns the two parts of a forwarded call, or undefined unless it is a log query that spans block `oldest`. */
export function splitLogQuery(
  whole: ForwardRequest,
  { oldest, head }: { readonly oldest: number; readonly head: HeadContext },
): SplitQuery | undefined {
  const range = whole.method === 'eth_getLogs' && whole.reason === 'old_block' && rangeOf(whole.params)
  if (!range || range.from >= oldest || range.to < oldest || range.to > head.head.number) return undefined
  const [filter] = whole.params as [object]
  const older = withEnd(whole, oldest - 1)
  const recent = { ...whole, params: [{ ...filter, fromBlock: quantityText(oldest) }] }
  return { older, recent, from: range.from, oldest }
}

/** Reads both parts and joins their logs. Returns the response to a part that has failed. */
export async function readSplitLogs(
  query: SplitQuery,
  {
    logsMax,
    forward,
    readLocally,
  }: { readonly logsMax: number; readonly forward: Read; readonly readLocally: Read },
): Promise<ForwardResponse | undefined> {
  const forwarded = await forward(query.older)
  const older = forwarded && withinLogLimits(query.older, forwarded, logsMax)
  if (older?.kind !== 'result' || !older.json.startsWith('[')) return older
  // The replicas may have left the head, or lost their oldest blocks, since the query was split.
  const recent = (await readLocally(query.recent)) ?? (await forward(query.recent))
  if (recent?.kind !== 'error') return recent && join(older, recent)
  const { message, data } = JSON.parse(recent.json) as RpcError
  if (!isSizeError(message)) return recent
  // The caller needs a range that starts where its own does, so the older logs count too.
  const { from, oldest } = query
  const to = Number((data as { readonly to?: unknown } | undefined)?.to)
  const isTooLarge = message.startsWith('response too large')
  const fitting = !isTooLarge && to >= oldest ? await readLocally(withEnd(query.recent, to)) : undefined
  const joined = fitting && withinLogLimits(withEnd(query.older, to), join(older, fitting), logsMax)
  if (fitting?.kind === 'result' && joined?.kind === 'error') return joined
  const shorter = { from, to: joined?.kind === 'result' ? to : oldest - 1 }
  const { error } = isTooLarge ? logsTooLarge(shorter) : tooManyLogs(logsMax, shorter)
  // Without `errorKind`, because this is no longer the error of a client.
  return { kind: 'error', json: JSON.stringify(error) }
}

function withEnd(query: ForwardRequest, to: number): ForwardRequest {
  const [filter] = query.params as [object]
  return { ...query, params: [{ ...filter, toBlock: quantityText(to) }] }
}

function join(older: ForwardResponse, recent: ForwardResponse): ForwardResponse {
  if (recent.kind === 'error' || !recent.json.startsWith('[')) return recent
  const lists = [older, recent].map(({ json }) => json.slice(1, -1)).filter((list) => list !== '')
  return { ...older, json: `[${lists.join()}]`, ...(recent.isUpstream && { isUpstream: true }) }
}

/** Reads logs from a replica at `head`. Returns undefined if none serves them. */
export async function readOnReplica(
  { method, params }: ForwardRequest,
  { head, untilMs, caller, bytesMax }: CallLimits & { readonly head: HeadContext; readonly bytesMax: number },
  router: Router,
): Promise<ForwardResponse | undefined> {
  const { signal, client, explain, traceparent } = caller
  const routed = await router.route(encodeCall(method, params), {
    minBlock: 0,
    untilMs,
    caller: { signal, client, explain, traceparent, burst: { head } },
    repeatable: true,
    replicasOnly: true,
    needs: requirementsOf(method),
  })
  if (routed.kind !== 'response') return undefined
  const [item] = routed.response.items
  try {
    if (!sameBlock(routed.head.head, head.head))
      return void (item?.kind === 'streamed' && item.stream.cancel())
    if (item?.kind !== 'responded' && item?.kind !== 'encoded' && item?.kind !== 'streamed') return undefined
    const body = item.kind === 'responded' ? item.json : item.kind === 'encoded' ? item.parts : item.stream
    const bytes = await collectBody({ body }, bytesMax)
    if (bytes.length > bytesMax) return TOO_LARGE
    const text = fromUtf8(bytes)
    const response = readMasterResponse(text)
    return response?.kind === 'result' ? response : toForwardResponse(JSON.parse(text))
  } catch (error) {
    if (faultCode(error) === undefined) throw error
    return faultCode(error) === 'net/response-too-large' ? TOO_LARGE : undefined // the replica failed midway
  } finally {
    routed.response.free?.()
  }
}
