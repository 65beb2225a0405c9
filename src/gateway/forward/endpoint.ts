/**
 * HTTP client for a JSON-RPC server outside the cluster: an upstream or a private relay. Its URL may contain
 * an API key, so callers see only the endpoint's number, and logs only its host.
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
      says: 'requests to external endpoint are failing',
      over: 'external endpoint has recovered',
    })
  }

  hasRoomFor({ client }: Asker): boolean {
    return this.#room.admits(client)
  }

  /** Sends one call. Returns undefined if the server fails or the limit of concurrent calls is reached. */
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

  /**
   * Redacts API keys from an error, which may quote the URL. Every long token of the URL counts as a key.
   * JSON escapes are skipped.
   */
  #withoutKeys(json: string): string {
    const keys: readonly string[] = this.#url.match(/[\w-]{12,}/g) ?? []
    return json.replace(/\\(?:u[\da-f]{4}|.)|[\w-]+/g, (found) =>
      keys.reduce((text, key) => text.replaceAll(key, HIDDEN), found),
    )
  }
}

/**
 * Re-encodes a parsed response.
 *
 * @throws Fault gateway/endpoint if it is nested too deeply
 */
function writtenAgain(response: ClientResponse): Forwarded {
  try {
    return forwardedOf(response)
  } catch (cause) {
    throw new Fault('gateway/endpoint', 'endpoint returned JSON that is nested too deeply', {}, { cause })
  }
}

/**
 * Parses and validates an HTTP response.
 *
 * @throws Fault gateway/endpoint if it is malformed or reports rate limiting
 */
function responseIn({
  status,
  body,
}: {
  readonly status: number
  readonly body: Uint8Array
}): ClientResponse {
  const wrong = (what: string) => new Fault('gateway/endpoint', `endpoint responded ${what}`)
  // Some providers reject a call with HTTP 400 and a valid JSON-RPC error.
  if (status !== 200 && status !== 400) throw wrong(`with HTTP ${status}`)
  let parsed: ClientResponse | null
  try {
    parsed = JSON.parse(goText(body))
  } catch {
    throw wrong('with a body that is not JSON')
  }
  const { result, error } = parsed ?? {}
  // With `data`, the same code suggests a smaller log range instead.
  if (THROTTLED.includes(error?.code) && error?.data === undefined) throw wrong('with a rate limit error')
  if (typeof error?.code === 'number' && typeof error.message === 'string') return { error }
  if (result === undefined || error != null) throw wrong('with neither a result nor an error')
  return { result }
}
