import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after, before, test } from 'node:test'
import { createHostProbe } from '#base/io/node/net/foreign-socket.ts'
import { createHttpClient } from './client.ts'

let server: Server
let url: string
let connections = 0
const client = createHttpClient()

before(async () => {
  server = createServer((request, response) => {
    if (request.url === '/never') return
    if (request.url === '/big') return void response.end('x'.repeat(10_000))
    if (request.url === '/cut') {
      response.writeHead(200, { 'content-length': '100' })
      response.write('half')
      setImmediate(() => response.destroy())
      return
    }
    let body = ''
    request.on('data', (chunk) => {
      body += chunk
    })
    request.on('end', () => response.writeHead(207, { 'x-method': request.method }).end(`got ${body}`))
  })
  server.on('connection', () => connections++)
  await new Promise<void>((listening) => server.listen(0, '127.0.0.1', listening))
  url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
})
after(() => {
  client.close()
  server.closeAllConnections()
  server.close()
})

const limits = { timeoutMs: 60_000, responseBytesMax: 1_000 }

test('request sends the body and returns the status, headers and body', async () => {
  const response = await client.request(`${url}/`, { ...limits, method: 'POST', body: 'hällo' })
  assert.equal(response.status, 207)
  assert.equal(response.headers['x-method'], 'POST')
  assert.equal(new TextDecoder().decode(response.body), 'got hällo')
})

test('sequential requests reuse one connection', async () => {
  const before = connections
  for (let i = 0; i < 5; i++) await client.request(`${url}/`, { ...limits, method: 'GET' })
  assert.ok(connections - before <= 1)
})

test('request rejects a response over the size limit', async () => {
  await assert.rejects(client.request(`${url}/big`, { ...limits, method: 'GET' }), {
    code: 'net/response-too-large',
  })
})

test('request times out if the server does not respond', async () => {
  await assert.rejects(client.request(`${url}/never`, { ...limits, timeoutMs: 30, method: 'GET' }), {
    code: 'net/timeout',
  })
})

test('request rejects a truncated response instead of returning a short body', async () => {
  await assert.rejects(client.request(`${url}/cut`, { ...limits, method: 'GET' }), {
    code: 'net/unreachable',
  })
})

test('request fails with net/unreachable if nothing listens', async () => {
  await assert.rejects(client.request('http://127.0.0.1:1/', { ...limits, method: 'GET' }), {
    code: 'net/unreachable',
  })
})

test("an aborted request rejects with the signal's reason", async () => {
  const abort = new AbortController()
  const pending = client.request(`${url}/never`, { ...limits, method: 'GET', signal: abort.signal })
  abort.abort(new Error('no longer needed'))
  await assert.rejects(pending, { message: 'no longer needed' })
})

test('a slow request fails early only if the host of its server is unreachable', async (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] })
  const probe = createHostProbe()
  for (const isReachable of [true, false]) {
    const probed = Promise.withResolvers<boolean>()
    const own = createHttpClient((host, port) => {
      probed.resolve(isReachable && probe(host, port))
      return probed.promise
    })
    t.after(() => own.close())
    const pending = own.request(`${url}/never`, { ...limits, method: 'GET' })
    const [, response] = (await once(server, 'request')) as [unknown, ServerResponse]
    t.mock.timers.tick(2_000)
    if (await probed.promise) assert.equal((response.end(), await pending).status, 200)
    else await assert.rejects(pending, { code: 'net/unreachable', message: /does not accept a new one/ })
    assert.equal(await probed.promise, isReachable)
  }
})
