/**
 * Builds the JSON-RPC response objects for the calls of one WebSocket message.
 *
 * The start of a streamed response is buffered, within a shared memory quota: until its first byte is sent, a
 * failure can still become an error response, and other messages can overtake it. The rest is read at the
 * caller's pace.
 */
import type { Burst } from '#ethereum/chain/block/head-context.ts'
import { joinParts, type ByteParts, utf8 } from '#base/lib/bytes.ts'
import { type ByteStream, concatStreams } from '#base/lib/byte-stream.ts'
import { cacheMarkOf } from '#base/lib/cached-bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Semaphore } from '#base/lib/semaphore.ts'
import type { ResponseText } from './response.ts'
import type { BodyItem, Call } from './envelope.ts'
import { errorText, type RpcError, RpcFailure, TIMED_OUT } from './errors.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { retryError } from './retry-reasons.ts'

const BUFFERED_BYTES_MAX = 16 * 1024 * 1024
const INTERRUPTED = retryError('response_interrupted')

/** Response objects in call order, without notifications, or one error that applies to every call. */
export type SocketResponse =
  | {
      readonly jsons: readonly ResponseText[]
      /** True if they form an array. The one error that rejects a whole batch does not. */
      readonly batch?: boolean
      readonly free?: (() => void) | undefined
      /** Call this only after the operating system has accepted the responses for sending. */
      readonly sent?: (() => void) | undefined
    }
  | { readonly error: RpcError }

/** Handles a JSON-RPC body in the same way as over HTTP. */
export type BodyHandler = (
  body: Uint8Array,
  caller: {
    readonly signal: AbortSignal
    readonly callerKey?: CallerKey
    /** Shared by the messages that were read together, so that they are served at the same head. */
    readonly burst?: Burst
    /** How long the message has waited to be admitted. */
    readonly waitedMs?: number
  },
) => Promise<SocketResponse> | SocketResponse

/**
 * The caller that a response is buffered for, and the memory quota that all WebSockets share for long
 * responses.
 */
export interface BufferContext {
  readonly signal: AbortSignal
  readonly callerKey: CallerKey
  readonly quota: Semaphore
}

/** A response object or a whole message, as parts that may be retained, or as a stream. */
export type MessageText = ByteParts | ByteStream

export interface BufferedTexts {
  readonly texts: MessageText[]
  readonly sent?: (() => void) | undefined
  /** Set if the texts hold memory of the quota. Call it once they have been written or discarded. */
  readonly release?: (() => void) | undefined
}

/**
 * Buffers each response object, and returns synchronously unless one is streamed. If buffering fails, every call gets an
 * error instead, and `sent` is omitted.
 *
 * @param callsOf called only for such errors
 */
export function textsOf(
  response: SocketResponse,
  callsOf: () => readonly Call[],
  context: BufferContext,
): BufferedTexts | Promise<BufferedTexts> {
  if ('error' in response) return { texts: errorTexts(callsOf(), response.error) }

  const { jsons, free, sent } = response
  if (!jsons.every(isBuffered)) return bufferStreams(response, callsOf, context)

  const texts = jsons.map((json) => retained(json, free))
  free?.()
  return { texts, sent }
}

/** Returns a text whose bytes stay valid after `free`, which gives back reusable buffers. A cache's bytes are in none. */
function retained(json: string | ByteParts, free: (() => void) | undefined): ByteParts {
  if (typeof json === 'string') return [json]
  if (free === undefined) return json
  return json.map((part) => (typeof part === 'string' || cacheMarkOf(part) ? part : new Uint8Array(part)))
}

async function bufferStreams(
  { jsons, free, sent }: Exclude<SocketResponse, { error: RpcError }>,
  callsOf: () => readonly Call[],
  context: BufferContext,
): Promise<BufferedTexts> {
  const held = { bytes: 0 }
  const release = (): void => {
    context.quota.release(context.callerKey, held.bytes)
    free?.()
  }
  const outcomes = await Promise.allSettled(
    jsons.map(async (json) => (isBuffered(json) ? retained(json, free) : buffer(json, held, context))),
  )
  const texts = outcomes.filter((outcome) => outcome.status === 'fulfilled').map(({ value }) => value)
  const failure = outcomes.find((outcome) => outcome.status === 'rejected')
  if (failure === undefined) return { texts, sent, release }

  // A stream has failed, so discard all responses.
  for (const text of texts) if ('next' in text) text.cancel()
  release()
  const error = failure.reason instanceof RpcFailure ? failure.reason.error : INTERRUPTED
  // Give a method that is in no table a timeout error, which callers do not retry, because it may have had a
  // side effect.
  return { texts: callsOf().flatMap((call) => errorTexts([call], methodOf(call.method) ? error : TIMED_OUT)) }
}

function isBuffered(text: ResponseText): text is string | ByteParts {
  return typeof text === 'string' || !('next' in text)
}

/**
 * Reads as much of a stream as the size limit and the shared quota allow.
 *
 * @param held the bytes that the whole message has acquired from the quota
 * @returns the whole text, or else a stream of it
 * @throws the reason of the signal, and whatever the stream throws
 */
async function buffer(
  stream: ByteStream,
  held: { bytes: number },
  { signal, callerKey, quota }: BufferContext,
): Promise<MessageText> {
  const pieces: Uint8Array[] = []
  for (;;) {
    if (signal.aborted) stream.cancel()
    signal.throwIfAborted()

    const isFull = held.bytes >= BUFFERED_BYTES_MAX || !quota.isAvailable(callerKey)
    if (isFull) return concatStreams([...pieces.map((piece) => [piece]), stream])

    const parts = await stream.next()
    if (parts === undefined) return pieces
    const piece = joinParts(parts)
    quota.forceAcquire(callerKey, piece.length)
    held.bytes += piece.length
    pieces.push(piece)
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
export function asMessage(texts: readonly MessageText[], batch: boolean): MessageText {
  if (texts.length === 1 && !batch) return texts[0] as MessageText

  const all =
    batch && texts.length > 0 ? [...texts.flatMap((text, i) => [[i === 0 ? '[' : ','], text]), [']']] : texts
  return all.every((text): text is ByteParts => !('next' in text)) ? all.flat() : concatStreams(all)
}
