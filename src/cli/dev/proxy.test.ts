import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import test from 'node:test'
import { listenAt } from '#base/io/node/http/listening.ts'
import { reservePort } from '#base/io/node/net/reserve-port.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { startProxy } from './proxy.ts'

async function serve(scope: Scope, onConnection: (socket: Socket) => void): Promise<number> {
  const server = createServer({ allowHalfOpen: true }, (socket) => onConnection(socket.on('error', () => {})))
  scope.defer(() => void server.close())
  return listenAt(server, { host: '127.0.0.1', port: 0, kind: undefined })
}

test('startProxy skips a target that is down, and delivers a large response after a half-close', async () => {
  await using scope = openScope('test')
  const port = await reservePort(scope)
  const down = await reservePort(scope)
  const echo = await serve(scope, (socket) => socket.pipe(socket))
  scope.defer(await startProxy(port, () => [down, echo]))
  const request = 'x'.repeat(8 << 20)
  assert.ok((await text(connect(port, '127.0.0.1').end(request))) === request)
})

test('startProxy does not repeat a request whose target dies', async () => {
  await using scope = openScope('test')
  const port = await reservePort(scope)
  const dying = await serve(scope, (socket) => socket.once('data', () => socket.resetAndDestroy()))
  const other = await serve(scope, (socket) => socket.end('repeated'))
  scope.defer(await startProxy(port, () => [dying, other]))
  const caller = connect(port, '127.0.0.1')
  caller.write('request')
  assert.equal(await text(caller), '')
})

test('closing a proxy ends its connections on both sides, and refuses new ones', async () => {
  await using scope = openScope('test')
  const port = await reservePort(scope)
  const accepted = Promise.withResolvers<Socket>()
  const target = await serve(scope, accepted.resolve)
  const close = await startProxy(port, () => [target])
  const caller = connect(port, '127.0.0.1')
  const socket = await accepted.promise
  close()
  assert.deepEqual(await Promise.all([text(caller), text(socket)]), ['', ''])
  await assert.rejects(once(connect(port, '127.0.0.1'), 'connect'), { code: 'ECONNREFUSED' })
})
