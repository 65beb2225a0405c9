/**
 * Entry point of a server that returns the same response to every request, to measure the cost of HTTP alone.
 */
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { createOwnHttpServer } from '#io/node/http/own-server.ts'
import { createNodeHttpServer } from '#io/node/http/testing/node-server.ts'
import type { HttpServer } from '#io/net/http.ts'

export const CONSTANT_SERVERS = ['node:http', 'HttpServer over node:http', 'own'] as const
export type ConstantServer = (typeof CONSTANT_SERVERS)[number]

const HOST = '127.0.0.1'
const RESPONSE_BODY = '{"jsonrpc":"2.0","id":1,"result":"0x56bc75e2d63100000"}'
/** As many headers as a replica sends. */
const HEADERS = {
  'content-type': 'application/json',
  'access-control-allow-origin': '*',
  'access-control-expose-headers':
    'X-Block-Number, X-Block-Hash, X-Verified-Number, X-Drover-Forwarded, Retry-After',
  'x-block-number': '21000000',
  'x-block-hash': `0x${'5a'.repeat(32)}`,
  'x-verified-number': '21000000',
  'cache-control': 'no-store',
}

/** Starts a minimal node:http server: no Drover code, no limits and few headers. */
function listenBare(): Promise<number> {
  const { promise, resolve } = Promise.withResolvers<number>()
  const server = createServer((request, response) => {
    request.resume()
    request.on('end', () => {
      response.writeHead(200, { 'content-type': 'application/json', 'content-length': RESPONSE_BODY.length })
      response.end(RESPONSE_BODY)
    })
  })
  server.listen(0, HOST, () => resolve((server.address() as AddressInfo).port))
  return promise
}

async function listenWith(server: HttpServer): Promise<number> {
  const options = { host: HOST, port: 0, bodyBytesMax: 5 * 1024 * 1024 }
  const listener = await server.listen(options, async () => ({
    status: 200,
    headers: HEADERS,
    body: RESPONSE_BODY,
  }))
  return listener.port
}

const listen: Record<ConstantServer, () => Promise<number>> = {
  'node:http': listenBare,
  'HttpServer over node:http': () => listenWith(createNodeHttpServer()),
  own: () => listenWith(createOwnHttpServer()),
}

if (import.meta.main) {
  process.on('disconnect', () => process.exit(0))
  process.send?.({ port: await listen[process.argv[2] as ConstantServer]() })
}
