/**
 * Runs the calls of one WebSocket message in order. The connection's *session* serves the calls that
 * subscribe or unsubscribe. All other calls go to the *handler*, which also serves HTTP bodies.
 *
 * A subscription call waits for the preceding calls that have side effects, so the other calls may reach the
 * handler in several parts. It does not wait for preceding reads: if they ran first, a new block could be
 * missed between them and the subscription.
 */
import { utf8 } from '#base/lib/bytes.ts'
import type { BodyItem, Call } from '#ethereum/rpc/server/envelope.ts'
import { errorText } from '#ethereum/rpc/server/errors.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { SocketResponse } from '#ethereum/rpc/server/response-texts.ts'
import { isSubscriptionCall, type SubscriptionResponse } from './socket-subscriptions.ts'

const SUBSCRIBE = utf8('subscribe')
const BACKSLASH = '\\'.charCodeAt(0)
/** The second letter of `subscribe`, which is rare in requests. */
const LETTER_U = 'u'.charCodeAt(0)

/**
 * Returns false if a message has no subscription call, without parsing it. The name of such a call ends in `subscribe`,
 * unless an escape hides that.
 */
export function maySubscribe(message: Uint8Array): boolean {
  for (let at = 0; at < message.length; at++) {
    const byte = message[at]
    if (byte === BACKSLASH || (byte === LETTER_U && isSubscribeAt(message, at - 1))) return true
  }
  return false
}

function isSubscribeAt(message: Uint8Array, at: number): boolean {
  for (let i = 0; i < SUBSCRIBE.length; i++) if (message[at + i] !== SUBSCRIBE[i]) return false
  return true
}

export interface MessageResponses {
  /** For each item, the session's own response, or undefined if the call went to the handler. */
  readonly own: readonly (SubscriptionResponse | undefined)[]
  /** The calls that went to the handler, and its responses. */
  readonly others: readonly Call[]
  readonly response: SocketResponse
}

/** Runs each item of a message through the session (`handlers.subscription`) or the handler (`handlers.others`). */
export async function runMessage(
  items: readonly BodyItem[],
  handlers: {
    readonly subscription: (call: Call) => Promise<SubscriptionResponse>
    readonly others: (calls: readonly Call[]) => Promise<SocketResponse> | SocketResponse
  },
): Promise<MessageResponses> {
  const own: (SubscriptionResponse | undefined)[] = []
  const parts: Part[] = []
  let waiting: Call[] = []
  let hasSideEffect = false

  for (const item of items) {
    if (item.kind === 'rejected') own.push({ json: item.json, newId: undefined })
    else if (isSubscriptionCall(item.call)) {
      if (hasSideEffect) {
        parts.push({ calls: waiting, response: await handlers.others(waiting) })
        waiting = []
        hasSideEffect = false
      }
      own.push(await handlers.subscription(item.call))
    } else {
      own.push(undefined)
      waiting.push(item.call)

      // Assume a side effect unless the method is known to be idempotent.
      hasSideEffect ||= methodOf(item.call.method)?.repeatable !== true
    }
  }

  if (waiting.length > 0) parts.push({ calls: waiting, response: await handlers.others(waiting) })
  const { calls, response } = parts.length === 1 ? (parts[0] as Part) : join(parts)
  return { own, others: calls, response }
}

interface Part {
  readonly calls: readonly Call[]
  readonly response: SocketResponse
}

/** Merges the parts of a message into one. An error for a whole part becomes the response to each of its calls. */
function join(parts: readonly Part[]): Part {
  const responses = parts.map(({ calls, response }) => {
    if (!('error' in response)) return response
    const answered = calls.filter(({ notification }) => !notification)
    return { jsons: answered.map(({ idText }) => errorText(idText, response.error)) }
  })

  // Combine the parts' callbacks, so that each part is still told when its responses have been sent or may be
  // freed.
  const all = (name: 'free' | 'sent') => {
    const callbacks = responses.flatMap((response) => response[name] ?? [])
    return callbacks.length === 0 ? undefined : () => callbacks.forEach((callback) => callback())
  }

  return {
    calls: parts.flatMap(({ calls }) => calls),
    response: { jsons: responses.flatMap(({ jsons }) => jsons), free: all('free'), sent: all('sent') },
  }
}
