/**
 * Builds the JSON-RPC response objects for the calls of one WebSocket message, buffering streamed responses
 * within a shared memory quota.
 */
import type { Burst } from '#chain/block/head-context.ts'
import { joinParts, type Parts, utf8 } from '#lib/bytes.ts'
import type { ByteStream } from '#lib/byte-stream.ts'
import type { ClientKey, Room } from '#lib/fairness/room.ts'
import type { ResponseText } from '#rpc/answer.ts'
import type { BodyItem, Call } from '#rpc/envelope.ts'
import { CODE, errorText, type RpcError, RpcFailure } from '#rpc/errors.ts'
import { subscriptionLimits } from './limits.ts'

const ANSWER_BYTES_MAX = subscriptionLimits.webSocketResponseBytesMax.value
const TOO_LARGE: RpcError = { code: CODE.tooLarge, message: 'response too large' }
const CROWDED: RpcError = { code: CODE.limit, message: 'too many large responses in flight, try again' }
const BROKEN: RpcError = { code: CODE.limit, message: 'response was interrupted, try again' }

/** Response objects in call order, without notifications, or one error that applies to every call. */
export type SocketAnswer =
  | {
      readonly jsons: readonly ResponseText[]
      readonly free?: (() => void) | undefined
      /** Call this only after the operating system has accepted the responses for sending. */
      readonly sent?: (() => void) | undefined
    }
  | { readonly error: RpcError }

/** Handles a JSON-RPC body in the same way as over HTTP. */
export type AnswerBody = (
  body: Uint8Array,
  asker: { readonly signal: AbortSignal; readonly client?: ClientKey; readonly burst?: Burst },
) => Promise<SocketAnswer> | SocketAnswer

/**
 * The caller that a response is buffered for, and the memory quota that all WebSockets share for long
 * responses.
 */
export interface Collector {
  readonly signal: AbortSignal
  readonly client: ClientKey
  readonly room: Room
}

/**
 * Buffers each response object into bytes that stay valid. If that fails, every call gets an error instead,
 * and `sent` is omitted.
 */
export async function textsOf(
  answer: SocketAnswer,
  calls: readonly Call[],
  collector: Collector,
): Promise<{ readonly texts: Parts[]; readonly sent?: (() => void) | undefined }> {
  if ('error' in answer) return { texts: errorTexts(calls, answer.error) }
  const wholeText = async (json: ResponseText): Promise<Parts> => {
    if (typeof json === 'string') return [json]
    if ('next' in json) return collect(json, collector)
    return answer.free === undefined ? json : [joinParts(json)]
  }
  try {
    return { texts: await Promise.all(answer.jsons.map(wholeText)), sent: answer.sent }
  } catch (thrown) {
    return { texts: errorTexts(calls, thrown instanceof RpcFailure ? thrown.error : BROKEN) }
  } finally {
    answer.free?.()
  }
}

/**
 * Reads a stream into one buffer, within the size limit and the shared quota.
 *
 * @throws RpcFailure, and whatever the stream throws
 */
async function collect(stream: ByteStream, { signal, client, room }: Collector): Promise<Parts> {
  const pieces: Uint8Array[] = []
  let bytes = 0
  try {
    for (let parts = await stream.next(); parts !== undefined; parts = await stream.next()) {
      const piece = joinParts(parts)
      const isTooLarge = bytes + piece.length > ANSWER_BYTES_MAX
      if (isTooLarge || signal.aborted || !room.admits(client, piece.length)) {
        stream.cancel()
        throw new RpcFailure(isTooLarge ? TOO_LARGE : CROWDED)
      }
      room.enter(client, piece.length)
      bytes += piece.length
      pieces.push(piece)
    }
    return [joinParts(pieces)]
  } finally {
    room.leave(client, bytes)
  }
}

/**
 * Formats `error` as the response to each call of a message that was not admitted. An invalid item keeps its
 * own error.
 */
export function refusalTexts(items: readonly BodyItem[], error: RpcError): Parts[] {
  return items.flatMap((item) => (item.kind === 'refused' ? [[item.json]] : errorTexts([item.call], error)))
}

/** Formats the same error for each call that is not a notification. */
function errorTexts(calls: readonly Call[], error: RpcError): Parts[] {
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
export function asMessage(texts: readonly Parts[], batch: boolean): Parts {
  if (!batch || texts.length === 0) return texts.flat()
  return [...texts.flatMap((text, i) => [i === 0 ? '[' : ',', ...text]), ']']
}
