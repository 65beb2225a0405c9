/**
 * A conformance endpoint that sends JSON-RPC over HTTP. It returns the response body regardless of the HTTP
 * status.
 */
import { NoConnection, postText } from '#test/support/post-text.ts'
import { scaled } from '#test/support/wait.ts'
import type { Endpoint } from './run.ts'

const REQUEST_MS = scaled(60_000)

/** A node may close an idle connection at any time. The request is then retried on a new connection. */
const TRIES = 3
const CLOSED: readonly unknown[] = ['ECONNRESET', 'EPIPE']
/** Most libraries accept compressed responses, so those are what is tested. */
const AS_USERS = { 'accept-encoding': 'gzip' }
const SHOWN = 2_000

export function httpEndpoint(url: string): Endpoint {
  return {
    async ask(request) {
      for (let tries = 1; ; tries++) {
        try {
          return await postText(url, request, { headers: AS_USERS, signal: AbortSignal.timeout(REQUEST_MS) })
        } catch (thrown) {
          const isClosed = thrown instanceof NoConnection && CLOSED.includes(thrown.code)
          // Never send a transaction twice.
          const isSafe = isClosed && !request.includes('eth_sendRawTransaction')
          if (!isSafe || tries === TRIES)
            throw new Error(
              `${url} does not answer: ${String((thrown as Error).cause ?? thrown)}: ${request.slice(0, SHOWN)}`,
            )
        }
      }
    },
  }
}
