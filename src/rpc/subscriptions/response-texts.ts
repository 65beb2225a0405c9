/**
 * Builds the JSON-RPC response objects for the calls of one WebSocket message, buffering streamed responses
 * within a shared memory quota.
 */
import type { Burst } from '#chain/block/head-context.ts'
import { joinParts, type ByteParts, utf8 } from '#lib/bytes.ts'
import type { ByteStream } from '#lib/byte-stream.ts'
import type { CallerKey } from '#lib/fairness/caller-key.ts'
import type { FairShareQuota } from '#lib/fairness/fair-share-quota.ts'
import type { ResponseText } from '#rpc/response.ts'
import type { BodyItem, Call } from '#rpc/envelope.ts'
import { CODE, errorText, type RpcError, RpcFailure } from '#rpc/errors.ts'
import { subscriptionLimits } from './limits.ts'
import { retryError } from '#rpc/retry-reasons.ts'

const RESPONSE_BYTES_MAX = subscriptionLimits.webSocketResponseBytesMax.value
const TOO_LARGE: RpcError = { code: CODE.tooLarge, message: 'response too large' }
const QUOTA_EXCEEDED = retryError('large_responses')
const INTERRUPTED = retryError('response_interrupted')

/** Response objects in call order, without notifications, or one error that applies to every call. */
export type SocketResponse =
  | {
      readonly jsons: readonly ResponseText[]
      readonly free?: (() => void) | undefined
      /** Call this only after the operating system has accepted the responses for sending. */
      readonly sent?: (() => void) | undefined
    }
  | { readonly error: RpcError }

/** Handles a JSON-RPC body in the same way as over HTTP. */
export type BodyHandler = (
  body: Uint8Array,
  caller: { readonly signal: AbortSignal; readonly client?: CallerKey; readonly burst?: Burst },
) => Promise<SocketResponse> | SocketResponse

/**
 * The caller that a response is buffered for, and the memory quota that all WebSockets share for long
 * responses.
 */
export interface BufferContext {
  readonly signal: AbortSignal
  readonly client: CallerKey
  readonly quota: FairShareQuota
}

/**
 * Buffers each response object into bytes that stay valid. If that fails, every call gets an error instead,
 * and `sent` is omitted.
 */
export async function textsOf(
  response: SocketResponse,
  calls: readonly Call[],
  context: BufferContext,
): Promise<{ readonly texts: ByteParts[]; readonly sent?: (() => void) | undefined }> {
  if ('error' in response) return { texts: errorTexts(calls, response.error) }
  const bufferText = async (json: ResponseText): Promise<ByteParts> => {
    if (typeof json === 'string') return [json]
    if ('next' in json) return collect(json, context)
    return response.free === undefined ? json : [joinParts(json)]
  }
  try {
    return { texts: await Promise.all(response.jsons.map(bufferText)), sent: response.sent }
  } catch (error) {
    return { texts: errorTexts(calls, error instanceof RpcFailure ? error.error : INTERRUPTED) }
  } finally {
    response.free?.()
  }
}

/**
 * Reads a stream into one buffer, within the size limit and the shared quota.
 *
 * @throws RpcFailure, and whatever the stream throws
 */
async function collect(stream: ByteStream, { signal, client, quota }: BufferContext): Promise<ByteParts> {
  const pieces: Uint8Array[] = []
  let bytes = 0
  try {
    for (let parts = await stream.next(); parts !== undefined; parts = await stream.next()) {
      const piece = joinParts(parts)
      const isTooLarge = bytes + piece.length > RESPONSE_BYTES_MAX
      if (isTooLarge || signal.aborted || !quota.admits(client, piece.length)) {
        stream.cancel()
        throw new RpcFailure(isTooLarge ? TOO_LARGE : QUOTA_EXCEEDED)
      }
      quota.acquire(client, piece.length)
      bytes += piece.length
      pieces.push(piece)
    }
    return [joinParts(pieces)]
  } finally {
    quota.release(client, bytes)
  }
}

/**
 * Formats `error` as the response to each call of a message that was not admitted. An invalid item keeps its
 * own error.
 */
export function rejectionTexts(items: readonly BodyItem[], error: RpcError): ByteParts[] {
  return items.flatMap((item) => (item.kind === 'rejected' ? [[item.json]] : errorTexts([item.call], error)))
}

/** Formats the same error for each call that is not a notification. */
function errorTexts(calls: readonly Call[], error: RpcError): ByteParts[] {
  return calls.filter(({ notification }) => !notification).map(({ idText }) => [errorText(idText, error)])
}

/** Returns the valid calls among the items of a body. */
export function callsIn(items: readonly BodyItem[]): Call[] {
  return items.filter((item) => item.kind === 'call').map(({ call }) => call)
}

/**
 * Rebuilds a request body from the original text of `calls`. Unless `batch` is set, only the first call is
 * used.
 */
export function bodyOf(calls: readonly Call[], batch: boolean): Uint8Array {
  const texts = calls.map(({ requestText }) => requestText)
  return utf8(batch ? `[${texts.join(',')}]` : (texts[0] as string))
}

/**
 * Joins response objects into one WebSocket message, as an array if `batch` is set. The result is empty if
 * there are none.
 */
export function asMessage(texts: readonly ByteParts[], batch: boolean): ByteParts {
  if (!batch || texts.length === 0) return texts.flat()
  return [...texts.flatMap((text, i) => [i === 0 ? '[' : ',', ...text]), ']']
}
