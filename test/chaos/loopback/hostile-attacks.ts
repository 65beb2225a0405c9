/**
 * The attacks of the fault `hostile`. Each sends a given number of requests to one process and
 * validates the responses.
 */
import { messageOf } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import { createHostileRequests, type HostileRequest, validateResponse } from './hostile-bodies.ts'
import type { HostileCall, HostileCalls } from './hostile-calls.ts'
import { openHostileSocket } from './hostile-socket.ts'
import { ClosedByServerError, openRaw, sendMutatedHead } from '#test/chaos/raw-http.ts'

export interface AttackContext {
  readonly url: string
  readonly prng: Prng
  readonly calls: HostileCalls
  readonly violations: string[]
  readonly count: (name: string) => void
}

const CONNECTIONS = 48
/** Requests in flight on one HTTP connection. */
const PIPELINE = 4
/** Attempts for a request whose connection was closed because an earlier request was rejected. */
const ATTEMPTS_MAX = 20
/**
 * Share of messages that are not JSON. Each closes its WebSocket, and the system has too few ports to send
 * more.
 */
const NOT_JSON_CHANCE = 0.03
/** With their padding, they count as 250 MB of the memory budget. */
const SUBSCRIPTIONS_PER_FLOOD = 6_000
const PADDING = 'x'.repeat(5_000)
const SUBSCRIBING_AT_ONCE = 100
const BOMBS_AT_ONCE = 4
const TRY_AGAIN_LATER = 1013

export async function overHttp(
  requests: number,
  { url, prng, calls, violations, count }: AttackContext,
): Promise<void> {
  const port = Number(new URL(url).port)
  const next = createHostileRequests(prng.unit, calls.any)
  let left = requests
  await inParallel(CONNECTIONS, async () => {
    let connection = openRaw(port)
    const send = async (request: HostileRequest, attempt = 1): Promise<void> => {
      const current = connection
      try {
        const { status, contentType, body } = await (await current).post(request.body, request.contentType)
        const wrong = validateResponse(status, contentType, body, request.allowsEmptyResponse)
        if (wrong !== undefined)
          violations.push(`${wrong}: ${startOf(request.body)} → ${status} ${startOf(body)}`)
        count(outcomeOf(body))
      } catch (error) {
        if (connection === current) connection = openRaw(port)
        if (error instanceof ClosedByServerError && attempt < ATTEMPTS_MAX) await send(request, attempt + 1)
        else violations.push(`no response (${messageOf(error)}): ${startOf(request.body)}`)
      }
    }
    await inParallel(PIPELINE, async () => {
      for (; left-- > 0; count('http')) await send(next())
    })
    ;(await connection).close()
  })
}

/**
 * Sends one message at a time on each WebSocket, because a malformed message has no id to match its response
 * by.
 */
export async function overSockets(
  requests: number,
  { url, prng, calls, violations, count }: AttackContext,
): Promise<void> {
  const next = createHostileRequests(prng.unit, calls.any)
  const open = () => openHostileSocket(url, violations)
  let left = requests
  await inParallel(CONNECTIONS, async () => {
    let asking = await open()
    let telling = await open()
    for (; left-- > 0; count('sockets')) {
      let request = next()
      while (!request.isJson && !prng.chance(NOT_JSON_CHANCE)) request = next()
      if (request.allowsEmptyResponse) {
        if (!telling.isOpen()) telling = await open()
        telling.send(request.body)
        continue
      }
      const response = await asking.request(request.body)
      if (typeof response === 'string') count(outcomeOf(response))
      else violations.push(`no response (closed with ${response}): ${startOf(request.body)}`)
      if (typeof response === 'string' && !response.includes('"code":-32700')) continue
      asking.close()
      asking = await open()
    }
    for (const socket of [asking, telling]) socket.close()
  })
}

/** Subscribes beyond the limit on each connection, then drops the connection without a closing handshake. */
export async function subscriptions(
  requests: number,
  { url, calls, violations, count }: AttackContext,
): Promise<void> {
  for (let left = requests; left > 0;) {
    const socket = await openHostileSocket(url, violations)
    const until = Math.max(0, left - SUBSCRIPTIONS_PER_FLOOD)
    await inParallel(SUBSCRIBING_AT_ONCE, async () => {
      for (; left > until && socket.isOpen(); count('subscriptions')) {
        left--
        const padded = { ...calls.subscription(), padding: PADDING }
        const response = await socket.request(textOf(padded))
        if (typeof response === 'string') count(`subscription_${outcomeOf(response)}`)
        else if (response !== TRY_AGAIN_LATER)
          violations.push(`a subscription flood was closed with code ${response}`)
      }
    })
    socket.close()
  }
}

/** Sends resource-exhaustion calls, alternating between HTTP and a WebSocket. */
export async function bombs(
  requests: number,
  { url, calls, violations, count }: AttackContext,
): Promise<void> {
  const byHttp = async (text: string): Promise<string> => {
    const connection = await openRaw(Number(new URL(url).port))
    const { status, contentType, body } = await connection
      .post(Buffer.from(text), 'application/json')
      .finally(connection.close)
    const wrong = validateResponse(status, contentType, body, false)
    if (wrong !== undefined) throw new Error(wrong)
    return body
  }
  const bySocket = async (text: string): Promise<string> => {
    const socket = await openHostileSocket(url, violations)
    const response = await socket.request(text)
    socket.close()
    if (typeof response === 'number') throw new Error(`closed with ${response}`)
    return response
  }
  let left = requests
  await inParallel(BOMBS_AT_ONCE, async () => {
    for (; left-- > 0; count('bombs')) {
      const text = textOf(calls.bomb())
      await (left % 2 === 0 ? byHttp : bySocket)(text).then(
        (response) => count(`bomb_${outcomeOf(response)}`),
        (error) => violations.push(`no valid response (${messageOf(error)}): ${text}`),
      )
    }
  })
}

export async function mutatedHeads(
  heads: number,
  { url, prng, violations, count }: AttackContext,
): Promise<void> {
  let left = heads
  await inParallel(CONNECTIONS, async () => {
    for (; left-- > 0; count('heads')) {
      const status = await sendMutatedHead(Number(new URL(url).port), prng.unit)
      if (status < 0) violations.push('a response does not start with an HTTP status line')
      if (status === 500) violations.push('a mutated request head got HTTP 500')
    }
  })
}

/** Classifies a response for the counts, which show that not all requests are rejected up front. */
function outcomeOf(response: string): string {
  const [found, code] = /"result"|"error":\{"code":(-?\d+)/.exec(response) ?? []
  if (found === undefined) return 'other'
  return code === undefined ? 'result' : `error_${code}`
}

function inParallel(concurrency: number, run: () => Promise<void>): Promise<unknown> {
  return Promise.all(Array.from({ length: concurrency }, run))
}

function textOf(call: HostileCall): string {
  return JSON.stringify({ jsonrpc: '2.0', id: 1, ...call })
}

function startOf(body: Uint8Array | string): string {
  return Buffer.from(body.slice(0, 400)).toString()
}
