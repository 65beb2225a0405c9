/**
 * A JSON-RPC server outside the cluster: an upstream or a private relay. Its URL may hold a key, so users see only its
 * number, and logs only its host.
 */
import { Room } from '#lib/fairness/room.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { goText } from '#lib/go-text.ts'
import { HIDDEN, withoutSecrets } from '#lib/shown-url.ts'
import type { Asker } from '#link/requests.ts'
import type { Clock } from '#io/clock.ts'
import { type Logger, logTrouble, type Trouble } from '#io/logger.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { routingLimits } from '#gateway/routing/limits.ts'
import { CODE } from '#rpc/errors.ts'
import { bodyOf, type ClientResponse, type Forwarded, forwardedOf, TOO_LARGE } from './ask-master.ts'

const TIME_MAX_MS = routingLimits.upstreamTimeoutMs.value
/** Providers use these codes when their quota is used up. */
const THROTTLED: readonly unknown[] = [CODE.limit, 429]

export interface EndpointParts {
  readonly http: HttpClient
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: GatewayMetrics
}

export interface CallLimits {
  readonly untilMs: number
  readonly asker: Asker
}

type Kind = 'upstream' | 'relay'

export class Endpoint {
  readonly name: string
  readonly #url: string
  readonly #kind: Kind
  readonly #parts: EndpointParts
  readonly #room = new Room(routingLimits.upstreamCallsMax.value)
  readonly #trouble: Trouble

  constructor(url: string, { kind, index }: { kind: Kind; index: number }, parts: EndpointParts) {
    this.name = `${kind} ${index + 1}`
    this.#url = url
    this.#kind = kind
    this.#parts = parts
    this.#trouble = logTrouble(parts.log.with({ [kind]: withoutSecrets(url) }), {
      says: 'a server outside the cluster fails',
      over: 'a server outside the cluster answers again',
    })
  }

  hasRoomFor({ client }: Asker): boolean {
    return this.#room.admits(client)
  }

  /** Undefined if the server fails or is full. */
  async ask(method: string, params: unknown, { untilMs, asker }: CallLimits): Promise<Forwarded | undefined> {
    const { http, clock, metrics } = this.#parts
    const { client, signal } = asker
    const timeoutMs = Math.min(TIME_MAX_MS, untilMs - clock.nowMs())
    if (timeoutMs <= 0 || !this.hasRoomFor(asker)) return undefined
    this.#room.enter(client)
    metrics.externalCalls.add(1, { target: this.#kind })
    try {
      const response = await http.request(this.#url, {
        ...{ method: 'POST', headers: { 'content-type': 'application/json' }, body: bodyOf(method, params) },
        ...{ timeoutMs, signal, responseBytesMax: routingLimits.upstreamResponseBytesMax.value },
      })
      const answer = writtenAgain(responseIn(response))
      this.#trouble.over()
      return answer.kind === 'error' ? { ...answer, json: this.#withoutKeys(answer.json) } : answer
    } catch (thrown) {
      if (signal.aborted) return undefined
      if (faultCode(thrown) === undefined) throw thrown
      if (faultCode(thrown) === 'net/response-too-large') return TOO_LARGE
      this.#trouble.met({ error: messageOf(thrown) })
      return undefined
    } finally {
      this.#room.leave(client)
    }
  }

  /** An error may quote the URL. Its long words count as keys. Escapes are kept out of the search. */
  #withoutKeys(json: string): string {
    const keys: readonly string[] = this.#url.match(/[\w-]{12,}/g) ?? []
    return json.replace(/\\(?:u[\da-f]{4}|.)|[\w-]+/g, (found) =>
      keys.reduce((text, key) => text.replaceAll(key, HIDDEN), found),
    )
  }
}

/** @throws Fault gateway/endpoint */
function writtenAgain(response: ClientResponse): Forwarded {
  try {
    return forwardedOf(response)
  } catch (cause) {
    throw new Fault('gateway/endpoint', 'it answers with JSON that is nested too deeply', {}, { cause })
  }
}

/** @throws Fault gateway/endpoint */
function responseIn({
  status,
  body,
}: {
  readonly status: number
  readonly body: Uint8Array
}): ClientResponse {
  const wrong = (what: string) => new Fault('gateway/endpoint', `it answers ${what}`)
  // Some providers refuse a call with 400 and a proper error.
  if (status !== 200 && status !== 400) throw wrong(`with HTTP ${status}`)
  let parsed: ClientResponse | null
  try {
    parsed = JSON.parse(goText(body))
  } catch {
    throw wrong('with a body that is not JSON')
  }
  const { result, error } = parsed ?? {}
  // With `data`, the same code names a smaller range of logs.
  if (THROTTLED.includes(error?.code) && error?.data === undefined)
    throw wrong('that it gets too many requests')
  if (typeof error?.code === 'number' && typeof error.message === 'string') return { error }
  if (result === undefined || error != null) throw wrong('with neither a result nor an error')
  return { result }
}
