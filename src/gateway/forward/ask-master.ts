/** Sends one call to one master. Undefined after a failure that another master may not have. */
import { utf8 } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import type { Link } from '#link/client.ts'
import type { Asker } from '#link/requests.ts'
import { CODE, type RpcError } from '#rpc/errors.ts'
import { type LinkAnswer, responseText } from '#link/codec/response.ts'
import { BEFORE_RESULT } from '#link/codec/master-status.ts'

export interface ToForward {
  readonly method: string
  readonly params?: unknown
  /** The client's chain must have this block: the call names others by number alone. */
  readonly at?: { readonly number: string; readonly hash: string }
  /** The replica has the block that the call names. */
  readonly held?: unknown
  /** A replica that cannot be asked now has the answer. */
  readonly isAtReplica?: unknown
  /** The call looks a transaction up, and each client's pool is searched for it. */
  readonly isForAllPools?: boolean
  /** The replica's first block. A client that has not reached it cannot say that nothing is below. */
  readonly chainFrom?: number
}

/** `json` is the text of the result or of the error object, without the id. */
export interface Forwarded {
  readonly kind: 'result' | 'error'
  readonly json: string
  /** The client does not have the block or its state. Another one may. */
  readonly isElsewhere?: true
  /** The client does not know the method. Replicas may. */
  readonly isUnknown?: true
  /** It comes from outside the cluster. */
  readonly isUpstream?: true
  /** The gateway has made it. */
  readonly isOwn?: true
}

export async function askMaster(
  link: Link,
  body: Uint8Array,
  { untilMs, asker, clock }: { readonly untilMs: number; readonly asker: Asker; readonly clock: Clock },
): Promise<Forwarded | undefined> {
  const deadlineMs = untilMs - clock.nowMs()
  if (deadlineMs <= 0) return undefined
  const outcome = await link.ask({ body, deadlineMs }, asker)
  return outcome.kind === 'answer' ? readAnswer(outcome.answer) : undefined
}

/** @param at see ToForward */
export function bodyOf(method: string, params: unknown, at?: unknown): Uint8Array {
  return utf8(wellFormed(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params, at })))
}

/**
 * Half of a surrogate pair is U+FFFD to geth, and invalid JSON to strict clients. They answer an invalid call
 * without its id, so its caller waits until its deadline. In the text of JSON.stringify (ECMA-262 §25.5.2.3)
 * only halves are written as escapes.
 */
export function wellFormed(json: string): string {
  if (!json.includes('\\ud')) return json
  return json.replace(/\\(?:\\|ud[89a-f][0-9a-f]{2})/g, (found) => (found.length === 2 ? found : '\ufffd'))
}

/** geth's messages for a missing block, state or index. */
const NOT_THERE =
  /^(header (for hash )?not found$|unknown block$|missing trie node|(required )?historical state|pruned history|state .* is not available|transaction indexing is in progress)/

/** Undefined if the master says `retry`: its client is away, slow or under maintenance. */
function readAnswer(response: LinkAnswer): Forwarded | undefined {
  const text = responseText(response)
  if (text === undefined) return undefined
  if (text.startsWith(BEFORE_RESULT)) return { kind: 'result', json: text.slice(BEFORE_RESULT.length, -1) }
  return forwardedOf(JSON.parse(text))
}

export const TOO_LARGE = forwardedOf({ error: { code: CODE.tooLarge, message: 'response too large' } })

export function ownRefusal(error: RpcError): Forwarded {
  return { kind: 'error', json: JSON.stringify(error), isOwn: true }
}

export interface ClientResponse {
  readonly result?: unknown
  readonly error?: { readonly code?: number; readonly message?: string; readonly data?: unknown }
}

export function forwardedOf(answer: ClientResponse): Forwarded {
  return answer.error === undefined
    ? { kind: 'result', json: JSON.stringify(answer.result ?? null) }
    : {
        ...{ kind: 'error', json: JSON.stringify(answer.error) },
        ...(NOT_THERE.test(answer.error.message ?? '') && { isElsewhere: true }),
        ...(answer.error.code === CODE.methodNotFound && { isUnknown: true }),
      }
}
