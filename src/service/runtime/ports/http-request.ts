/**
 * HTTP requests of commands. They do not use `fetch`, which reports every failure as "fetch failed" and rejects ports
 * that browsers block, such as 6000 and 10080.
 */
import { addAbortListener } from 'node:events'
import { type IncomingMessage, request as plainRequest } from 'node:http'
import { request as secureRequest } from 'node:https'
import { Fault } from '#base/lib/fault.ts'
import { networkReason } from '#base/lib/network-error.ts'

/**
 * The longest response, in characters. It fits the largest expected one, a dump of anvil's chain, and is
 * below V8's limit for a string.
 */
const RESPONSE_LENGTH_MAX = 500 << 20

interface Request {
  /** Sent as JSON with POST. Without it the request is a GET. */
  readonly body?: string | undefined
  readonly headers?: Readonly<Record<string, string>>
}

export interface TextResponse {
  readonly status: number
  readonly headers: IncomingMessage['headers']
  readonly text: string
}

/**
 * Sends a request and reads the whole response.
 * @throws Fault net/unreachable or net/timeout. The message is only the reason; the caller adds the address.
 */
export async function httpRequest(
  url: URL | string,
  { timeoutMs, ...request }: Request & { readonly timeoutMs: number },
): Promise<TextResponse> {
  // Use a timer that can be cleared, because that of `AbortSignal.timeout` would still fire after the
  // response.
  const timeout = new AbortController()
  const timer = setTimeout(() => timeout.abort(), timeoutMs)
  const { signal } = timeout

  try {
    const response = await openResponse(url, { ...request, signal })
    let text = ''
    for await (const chunk of response) {
      text += chunk
      if (text.length > RESPONSE_LENGTH_MAX) throw new Error('the response is too large')
    }
    return { status: response.statusCode ?? 0, headers: response.headers, text }
  } catch (cause) {
    if (signal.aborted) throw new Fault('net/timeout', `timed out after ${timeoutMs} ms`, {}, { cause })
    throw new Fault('net/unreachable', networkReason(cause), {}, { cause })
  } finally {
    clearTimeout(timer)
  }
}

/** Sends a request, and returns the response as a stream of text. */
export function openResponse(
  url: URL | string,
  { body, headers, signal }: Request & { readonly signal: AbortSignal },
): Promise<IncomingMessage> {
  const send = String(url).startsWith('https:') ? secureRequest : plainRequest
  const options =
    body === undefined
      ? { headers }
      : { method: 'POST', headers: { 'content-type': 'application/json', ...headers } }

  return new Promise((resolve, reject) => {
    const request = send(url, options, (response) => resolve(response.setEncoding('utf8')))
    // Handle the signal here, because Node's own `signal` option can raise an uncaught error if it aborts
    // just as the response completes.
    const abort = addAbortListener(signal, () => request.destroy())
    request.on('close', () => abort[Symbol.dispose]())
    request.on('error', reject).end(body)
  })
}

/** Parses the body of a response. @throws Error if the status is not 200, or the body is not JSON */
export function jsonOf({ status, text }: TextResponse): unknown {
  if (status !== 200) throw new Error(`HTTP ${status}`)
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new Error('the response is not JSON', { cause })
  }
}
