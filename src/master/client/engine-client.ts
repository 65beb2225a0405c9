/**
 * Engine API client: JSON-RPC over HTTP to a node's authenticated port, with a fresh JWT for
 * each call (execution-apis, engine/authentication: HS256, `iat`).
 */
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { HttpClient } from '#base/io/net/http.ts'
import { RESPONSE_BYTES_MAX } from '#master/client-limits.ts'
import type { RpcOutcome } from './calls.ts'

export interface EngineClient {
  /**
   * Sends a call and resolves with its result or JSON-RPC error.
   *
   * @throws Fault net/unreachable, net/timeout, net/response-too-large, master/client-bad-response
   */
  request(method: string, params: readonly unknown[]): Promise<RpcOutcome>
}

/**
 * Creates an Engine API client. An HTTP status other than 200 becomes a JSON-RPC error whose code is the
 * negated status.
 *
 * @param options.token signs a JWT with the given issue time, in Unix seconds
 */
export function createEngineClient(
  options: {
    readonly url: string
    readonly token: (issuedAtSeconds: number) => string
    readonly timeoutMs: number
  },
  { http, clock }: { readonly http: HttpClient; readonly clock: Clock },
): EngineClient {
  let lastId = 0

  return {
    async request(method, params) {
      const token = options.token(Math.floor(clock.wallMs() / 1_000))
      const response = await http.request(options.url, {
        method: 'POST',
        headers: { 'content-type': 'application/json', authorization: `Bearer ${token}` },
        body: JSON.stringify({ jsonrpc: '2.0', id: ++lastId, method, params }),
        timeoutMs: options.timeoutMs,
        responseBytesMax: RESPONSE_BYTES_MAX,
      })

      const text = decodeUtf8Lossy(response.body)
      if (response.status !== 200)
        return {
          error: { code: -response.status, message: `HTTP ${response.status}: ${text.slice(0, 200)}` },
        }
      return outcomeOf(text)
    },
  }
}

function outcomeOf(text: string): RpcOutcome {
  try {
    const { result, error } = JSON.parse(text) as {
      result?: unknown
      error?: { code: number; message: string }
    }
    return error ? { error } : { result }
  } catch (cause) {
    const message = `invalid JSON-RPC response from Engine API: ${text.slice(0, 200)}`
    throw new Fault('master/client-bad-response', message, {}, { cause })
  }
}
