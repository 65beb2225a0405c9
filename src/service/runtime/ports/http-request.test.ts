import assert from 'node:assert/strict'
import { once } from 'node:events'
import { globSync, readFileSync } from 'node:fs'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createWebSocketClient } from '#base/io/node/web-socket/client.ts'
import { networkReason } from '#base/lib/network-error.ts'
import { httpRequest } from './http-request.ts'

async function serve(t: TestContext, onData: (socket: Socket) => void): Promise<string> {
  const server = createServer((socket) => socket.on('error', () => {}).on('data', () => onData(socket)))
  t.after(() => server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const CLIENTS: Record<string, (url: string, timeoutMs: number) => Promise<unknown>> = {
  httpRequest: (url, timeoutMs) => httpRequest(url, { timeoutMs }),
  createHttpClient: (url, timeoutMs) =>
    createHttpClient().request(url, { method: 'GET', timeoutMs, responseBytesMax: 99 }),
  createWebSocketClient: (url, timeoutMs) =>
    createWebSocketClient().connect(url.replace('http', 'ws'), { timeoutMs, messageBytesMax: 99 }),
}

for (const [name, request] of Object.entries(CLIENTS))
  test(`${name} reports the cause of a failed request`, async (t) => {
    for (const [url, cause] of [
      ['http://127.0.0.1:1', /connection refused/],
      ['http://localhost:1', /connection refused/],
      [`http://${await serve(t, (socket) => socket.end())}`, /connection closed by the peer/],
      [`http://${await serve(t, (socket) => socket.end('SSH-2.0\r\n'))}`, /not HTTP/],
      [`https://${await serve(t, (socket) => socket.end('HTTP/1.1 400 \r\n\r\n'))}`, /TLS handshake failed/],
    ] as const)
      await assert.rejects(request(url, 30_000), cause)
    await assert.rejects(request(`http://${await serve(t, () => {})}`, 20), /(timed out after|within) 20 ms/)
  })

test('networkReason describes errors of DNS, certificates and hosts with several addresses', () => {
  const withCode = (code: string): Error => Object.assign(new Error('details'), { code })
  for (const [error, reason] of [
    [withCode('ENOTFOUND'), /^DNS lookup failed/],
    [withCode('EAI_AGAIN'), /^DNS lookup failed/],
    [withCode('DEPTH_ZERO_SELF_SIGNED_CERT'), /^TLS certificate rejected: details/],
    [withCode('ERR_TLS_CERT_ALTNAME_INVALID'), /^TLS certificate rejected/],
    [new AggregateError([withCode('ECONNREFUSED')]), /^connection refused/],
    [withCode('EOTHER'), /^details$/],
  ] as const)
    assert.match(networkReason(error), reason)
})

test('no command calls fetch, which would hide the cause', () => {
  const files = globSync(join(import.meta.dirname, '../../..', '{cli,service}', '**', '*.ts')).filter(
    (file) => !file.endsWith('.test.ts'),
  )
  assert.ok(files.length > 50)
  assert.deepEqual(
    files.filter((file) => /(?<![.\w])fetch\(/.test(readFileSync(file, 'utf8'))),
    [],
  )
})
