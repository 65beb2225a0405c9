/** An HTTP client for tests and tools that send thousands of requests. `fetch` takes three times the CPU. */
import * as http from 'node:http'
import * as https from 'node:https'
import { buffer } from 'node:stream/consumers'
import { gunzipSync } from 'node:zlib'

/** Idle connections are closed before Node's own servers would close them, which is after 5 s. */
const KEEP_ALIVE = { keepAlive: true, timeout: 4_000 }
const PLAIN = { request: http.request, agent: new http.Agent(KEEP_ALIVE) }
const SECURE = { request: https.request, agent: new https.Agent(KEEP_ALIVE) }

/** The connection could not be established, or it broke. */
export class ConnectionError extends Error {
  /** The system error code, for example ECONNRESET. */
  readonly code: string | undefined

  constructor(url: string, cause: NodeJS.ErrnoException) {
    super(`${url}: ${cause.message}`, { cause })
    this.code = cause.code
  }
}

interface PostOptions {
  readonly headers?: Readonly<Record<string, string>>
  readonly signal?: AbortSignal | undefined
}

export interface RawResponse {
  readonly headers: http.IncomingHttpHeaders
  readonly body: Buffer
}

/**
 * Posts JSON and returns the response body, whatever the status. A gzip response is decompressed.
 *
 * @throws `ConnectionError`, or the abort reason of the signal
 */
export async function postText(url: string, body: string, more: PostOptions = {}): Promise<string> {
  return (await postRaw(url, body, more)).body.toString()
}

/** Like `postText`, but returns the headers and the bytes of the body. */
export async function postRaw(url: string, body: string, more: PostOptions = {}): Promise<RawResponse> {
  const { request, agent } = url.startsWith('https:') ? SECURE : PLAIN
  const headers = { 'content-type': 'application/json', ...more.headers }
  try {
    return await new Promise<RawResponse>((resolve, reject) => {
      const options = { method: 'POST', agent, headers, signal: more.signal }
      request(url, options, (response) => resolve(read(response)))
        .on('error', reject)
        .end(body)
    })
  } catch (error) {
    more.signal?.throwIfAborted()
    throw new ConnectionError(url, error as NodeJS.ErrnoException)
  }
}

async function read(response: http.IncomingMessage): Promise<RawResponse> {
  const { headers } = response
  const bytes = await buffer(response)
  return { headers, body: headers['content-encoding'] === 'gzip' ? gunzipSync(bytes) : bytes }
}
