/**
 * A conformance endpoint that sends JSON-RPC over HTTP. It returns the response body regardless of the HTTP
 * status.
 */
import { ConnectionError, postText } from '#test/support/post-text.ts'
import { scaled } from '#test/support/wait.ts'
import type { Endpoint } from './run.ts'

const REQUEST_MS = scaled(60_000)

/** A node may close an idle connection at any time. The request is then retried on a new connection. */
const TRIES = 3
const CLOSED: readonly unknown[] = ['ECONNRESET', 'EPIPE']
/** Most libraries accept compressed responses, so those are what is tested. */
const HEADERS = { 'accept-encoding': 'gzip' }
const SHOWN = 2_000

export function httpEndpoint(url: string): Endpoint {
  return {
    async send(request) {
      for (let tries = 1; ; tries++) {
        try {
          return await postText(url, request, { headers: HEADERS, signal: AbortSignal.timeout(REQUEST_MS) })
        } catch (error) {
          const isClosed = error instanceof ConnectionError && CLOSED.includes(error.code)
          // Never send a transaction twice.
          const isSafe = isClosed && !request.includes('eth_sendRawTransaction')
          if (!isSafe || tries === TRIES)
            throw new Error(
              `${url} does not answer: ${String((error as Error).cause ?? error)}: ${request.slice(0, SHOWN)}`,
            )
        }
      }
    },
  }
}
