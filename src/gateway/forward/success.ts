/** Turns the response of a node or an upstream into that of the caller's call. */
import { concatStreams } from '#base/lib/byte-stream.ts'
import type { Call as RpcCall } from '#ethereum/rpc/server/envelope.ts'
import type { Settled } from '#gateway/calls/calls.ts'
import type { ForwardResponse } from './master-request.ts'

/**
 * Builds the response to a forwarded call from its result or error and the caller's id. The remaining fields,
 * which `ForwardResponse` explains, are passed on.
 */
export function success(call: RpcCall, response: ForwardResponse): Settled {
  const { stream } = response.streamed ?? {}
  if (call.notification) {
    stream?.cancel()
    return {}
  }

  const { kind, clientHead, wasIncluded, isMissing, isRetryable: retryLater = false } = response

  // `kind` is `result` or `error`. A streamed response brings its own closing brace.
  const start = startOf(call, kind)
  const json = stream ? concatStreams([[start], stream]) : `${start}${response.json}}`
  return { json, clientHead, wasIncluded, isMissing, retryLater }
}

/** Like `success`, for a response that goes to the caller unread. A cached result is passed on as the cache's own bytes. */
export function passOn(call: RpcCall, response: ForwardResponse): Settled {
  const settled = success(call, response)
  const { cached, json, kind } = response
  if (cached?.json !== json || call.notification) return settled
  return { ...settled, json: [startOf(call, kind), cached.bytes, '}'] }
}

function startOf({ idText }: RpcCall, kind: ForwardResponse['kind']): string {
  return `{"jsonrpc":"2.0","id":${idText},"${kind}":`
}
