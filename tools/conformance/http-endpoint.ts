/** Sends JSON-RPC to a URL. The body is the answer, whatever the HTTP status. */
import type { Endpoint } from './run.ts'

const REQUEST_MS = 60_000

/** A node may close an idle connection at any time. The request is then retried on a new connection. */
const TRIES = 3
const CLOSED: readonly unknown[] = ['UND_ERR_SOCKET', 'ECONNRESET']
const SHOWN = 2_000

export function httpEndpoint(url: string): Endpoint {
  const post = async (request: string): Promise<Response> =>
    fetch(url, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: request,
      signal: AbortSignal.timeout(REQUEST_MS),
    })
  return {
    async ask(request) {
      for (let tries = 1; ; tries++) {
        try {
          return await (await post(request)).text()
        } catch (thrown) {
          const cause = (thrown as { cause?: { code?: string } }).cause
          // Never send a transaction twice.
          const isSafe = CLOSED.includes(cause?.code) && !request.includes('eth_sendRawTransaction')
          if (!isSafe || tries === TRIES)
            throw new Error(`${url} does not answer: ${String(cause ?? thrown)}: ${request.slice(0, SHOWN)}`)
        }
      }
    },
  }
}
