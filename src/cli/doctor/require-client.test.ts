import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { WebSocketServer } from 'ws'
import { requireClient } from './require-client.ts'

const CHAIN_ID = '{"jsonrpc":"2.0","id":1,"result":"0x1"}\n'
const NO_METHOD = '{"jsonrpc":"2.0","id":1,"error":{"code":-32601,"message":"no such method"}}\n'

const dir = mkdtempSync(join(tmpdir(), 'drover-client-'))
const servers: Server[] = []
test.after(() => {
  for (const server of servers) server.close()
  rmSync(dir, { recursive: true })
})

async function listen(server: Server): Promise<string> {
  servers.push(server)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const httpServer = (status: number, body: string) =>
  createHttpServer((_, response) => response.writeHead(status).end(body))

function webSocketServer(reply: string): Server {
  const server = httpServer(404, '')
  new WebSocketServer({ server }).on('connection', (socket) => socket.on('message', () => socket.send(reply)))
  return server
}

function ipc(name: string, reply: string): string {
  servers.push(createServer((socket) => socket.on('data', () => socket.end(reply))).listen(join(dir, name)))
  return `ipc:${join(dir, name)}`
}

const http = await listen(httpServer(200, CHAIN_ID))
const webSocket = await listen(webSocketServer(CHAIN_ID))
const engine = await listen(httpServer(401, 'missing token'))
const website = await listen(httpServer(200, '<html>'))
const silent = await listen(createServer((socket) => socket.on('error', () => {}).resume()))
const socket = ipc('geth.ipc', CHAIN_ID)
writeFileSync(join(dir, 'file'), '')

test('requireClient accepts a node over HTTP, WebSocket and IPC', async () => {
  for (const url of [`http://${http}`, `ws://${webSocket}`, socket, ipc('no-eth.sock', NO_METHOD)])
    await requireClient(url, 60_000)
})

const MISTAKES: Record<string, readonly [url: string, message: RegExp]> = {
  'ws:// on an HTTP port': [`ws://${http}`, /serves only HTTP: use http:\/\/127/],
  'http:// on a WebSocket port': [`http://${webSocket}`, /serves only WebSocket: use ws:\/\/127/],
  'the Engine API over HTTP': [`http://${engine}`, /401.*Engine API on port 8551/],
  'the Engine API over WebSocket': [`ws://${engine}`, /401.*Engine API on port 8551/],
  'a rejected host name': [`http://${await listen(httpServer(403, 'invalid host'))}`, /--http\.vhosts/],
  'a closed HTTP port': ['http://127.0.0.1:1/KEY', /unreachable: connection refused/],
  'a closed WebSocket port': ['ws://127.0.0.1:1/KEY', /unreachable: connection refused/],
  'https:// on a plain port': [`https://${http}`, /TLS handshake failed/],
  'a website': [`http://${website}`, /does not serve JSON-RPC/],
  'ws:// on a website': [`ws://${website}`, /does not serve JSON-RPC/],
  'a REST API': [
    `http://${await listen(httpServer(404, '{"code":404}'))}`,
    /does not serve JSON-RPC \(HTTP 404\)/,
  ],
  'another WebSocket protocol': [`ws://${await listen(webSocketServer('hello'))}`, /does not serve JSON-RPC/],
  'a missing socket': [`ipc:${join(dir, 'none')}`, /does not exist/],
  'a regular file': [`ipc:${join(dir, 'file')}`, /is not a socket: start the node/],
  "geth's data directory": [`ipc:${dir}`, /is not a socket: use .*geth\.ipc$/],
  'the socket of another program': [ipc('other.sock', 'hello\n'), /does not serve JSON-RPC/],
}

for (const [mistake, [url, message]] of Object.entries(MISTAKES))
  test(`requireClient explains ${mistake}`, async () => {
    await assert.rejects(requireClient(url, 60_000), (error: Error) => {
      assert.match(error.message, message)
      assert.match(error.message, /^--client (?!.*KEY)/)
      return true
    })
  })

test('requireClient gives up on a server that never responds', async () => {
  for (const scheme of ['http', 'ws'])
    await assert.rejects(requireClient(`${scheme}://${silent}`, 100), /timed out/)
})
