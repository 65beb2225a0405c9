/** The response objects to the calls of one message. */
import type { Burst } from '#chain/block/head-context.ts'
import { joinParts, type Parts, utf8 } from '#kernel/bytes.ts'
import { faultCode } from '#kernel/fault.ts'
import type { ClientKey } from '#kernel/client/room.ts'
import { collectBody } from '#ports/net/http.ts'
import type { ResponseText } from '#rpc/answer.ts'
import type { BodyItem, Call } from '#rpc/envelope.ts'
import { CODE, errorText, type RpcError } from '#rpc/errors.ts'
import { eventLimits } from './limits.ts'

const ANSWER_BYTES_MAX = eventLimits.socketAnswerBytesMax.value
const TOO_LARGE: RpcError = { code: CODE.tooLarge, message: 'response too large' }
const BROKEN: RpcError = { code: CODE.limit, message: 'the answer broke off, try again' }

/** Response objects in the order of the calls, without notifications; or the error of every call. */
export type SocketAnswer =
  | {
      readonly jsons: readonly ResponseText[]
      readonly free?: (() => void) | undefined
      /** To be called when the system has taken them for the client, and only then. */
      readonly sent?: (() => void) | undefined
    }
  | { readonly error: RpcError }

/** Answers a body as over HTTP. */
export type AnswerBody = (
  body: Uint8Array,
  asker: { readonly signal: AbortSignal; readonly client?: ClientKey; readonly burst?: Burst },
) => Promise<SocketAnswer> | SocketAnswer

/** Each text is whole, and its bytes do not change. */
export async function textsOf(answer: SocketAnswer, calls: readonly Call[]): Promise<Parts[]> {
  if ('error' in answer) return errorTexts(calls, answer.error)
  const isLent = answer.free !== undefined
  try {
    return await Promise.all(answer.jsons.map((json) => wholeText(json, isLent)))
  } catch (thrown) {
    return errorTexts(calls, faultCode(thrown) === 'net/response-too-large' ? TOO_LARGE : BROKEN)
  } finally {
    answer.free?.()
  }
}

async function wholeText(json: ResponseText, isLent: boolean): Promise<Parts> {
  if (typeof json === 'string') return [json]
  if ('next' in json) return [await collectBody({ body: json }, ANSWER_BYTES_MAX)]
  return isLent ? [joinParts(json)] : json
}

/** For a message that is not let in. An invalid item keeps its own error. */
export function refusalTexts(items: readonly BodyItem[], error: RpcError): Parts[] {
  return items.flatMap((item) => (item.kind === 'refused' ? [[item.json]] : errorTexts([item.call], error)))
}

/** The same error for each call that gets a response. */
function errorTexts(calls: readonly Call[], error: RpcError): Parts[] {
  return calls.filter(({ notification }) => !notification).map(({ idText }) => [errorText(idText, error)])
}

export function callsIn(items: readonly BodyItem[]): Call[] {
  return items.flatMap((item) => (item.kind === 'call' ? [item.call] : []))
}

export function bodyOf(calls: readonly Call[], batch: boolean): Uint8Array {
  const texts = calls.map(({ requestText }) => requestText)
  return utf8(batch ? `[${texts.join(',')}]` : (texts[0] as string))
}

/** A message with these response objects; empty where there are none. */
export function asMessage(texts: readonly Parts[], batch: boolean): Parts {
  if (!batch || texts.length === 0) return texts.flat()
  return [...texts.flatMap((text, i) => [i === 0 ? '[' : ',', ...text]), ']']
}
