/** A lying execution client: an HTTP proxy in front of a real one that falsifies its results. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { fromUtf8 } from '#lib/bytes.ts'
import { createHttpClient } from '#io/node/http/client.ts'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'

interface Call {
  readonly id: unknown
  readonly method: string
  readonly params: readonly unknown[]
}

/** Transforms a result, as JSON text. */
export type Lie = (json: string, call: Call) => string

export interface Proxy {
  readonly url: string
  /** Returns the number of results that the lie has changed. */
  falsified(): number
  stop(): void
}

/**
 * Starts the proxy.
 *
 * @param fixed canned responses by method, for which the real client is not called
 */
export async function startProxy(
  client: string,
  lie: Lie = (truth) => truth,
  fixed: Readonly<Record<string, object>> = {},
): Promise<Proxy> {
  let falsified = 0
  const http = createHttpClient() // fetch takes much more CPU
  const respond = async (call: Call): Promise<object> => {
    const { id, method } = call
    if (method in fixed) return { jsonrpc: '2.0', id, ...fixed[method] }
    const { body } = await http.request(client, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(call),
      timeoutMs: 60_000,
      responseBytesMax: 1e8,
    })
    const real = JSON.parse(fromUtf8(body)) as JsonRpcResponse
    if (real.error !== undefined) return real
    const truth = JSON.stringify(real.result)
    const forged = lie(truth, call)
    if (forged !== truth) falsified++
    return { ...real, result: JSON.parse(forged) }
  }
  const server = createServer((request, response) => {
    json(request)
      .then((call) => respond(call as Call))
      .then(
        (body) => response.end(JSON.stringify(body)),
        () => response.writeHead(502).end(), // the request was a WebSocket upgrade, or the client has stopped
      )
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    falsified: () => falsified,
    stop() {
      server.close().closeAllConnections()
      http.close()
    },
  }
}
