/**
 * Tests the resuming connection of clients/ in cases that a healthy cluster never produces. The test acts as
 * the gateway.
 */
import assert from 'node:assert/strict'
import { on, once } from 'node:events'
import type { AddressInfo } from 'node:net'
import test, { type TestContext } from 'node:test'
import { type WebSocket, WebSocketServer } from 'ws'
import { Connection, type ConnectionOptions } from '#clients/connection.ts'

async function rig(t: TestContext, options?: ConnectionOptions) {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0 })
  await once(server, 'listening')
  server.on('connection', (socket) => socket.on('message', (data) => server.emit('call', socket, data)))
  const calls = on(server, 'call')
  const url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}`
  const connection = new Connection([`${url}/a`, `${url}/b`], options)
  t.after(() => {
    connection.close()
    server.close()
  })
  const heard: unknown[] = []
  const listener = {
    onEvent: (event: unknown) => heard.push(event),
    onError: ({ name }: Error) => heard.push(name),
  }
  const next = async () => {
    const [socket, data] = (await calls.next()).value as [WebSocket, Buffer]
    const { id, method, params } = JSON.parse(data.toString())
    const say = (message: object): void => socket.send(JSON.stringify(message))
    return {
      ...{ socket, method, params },
      answer: () => say({ id, result: '0xa' }),
      refuse: (code: number) => say({ id, error: { code, message: 'no' } }),
      tell: (result: string) =>
        say({
          method: 'eth_subscription',
          params: { subscription: '0xa', result, cursor: `behind ${result}` },
        }),
    }
  }
  /** Returns what the listener has received, once all earlier messages have arrived. */
  const allHeard = async (): Promise<unknown[]> => {
    await Promise.all([connection.request('eth_chainId'), next().then((call) => call.answer())])
    return heard
  }
  return {
    connection,
    next,
    allHeard,
    subscribe: () => connection.subscribe(['logs', { topics: [] }], listener),
  }
}

test('a cursor is retried at a busy gateway; a rejected cursor is reported as a gap, and events continue', async (t) => {
  const { subscribe, next, allHeard } = await rig(t)
  subscribe()
  const first = await next()
  first.answer()
  first.tell('one')
  first.socket.close()
  for (const code of [-32005, -32000]) {
    const again = await next()
    assert.deepEqual(again.params, ['logs', { topics: [], cursor: 'behind one' }])
    again.refuse(code)
  }
  const anew = await next()
  assert.equal(anew.params[1].cursor, true)
  anew.answer()
  anew.tell('two')
  assert.deepEqual(await allHeard(), ['one', 'GapError', 'two'])
})

test('a disconnect before the first cursor is reported as a gap', async (t) => {
  const { subscribe, next, allHeard } = await rig(t)
  subscribe()
  const first = await next()
  first.answer()
  first.socket.close()
  ;(await next()).answer()
  assert.deepEqual(await allHeard(), ['GapError'])
})

test('a rejected subscription ends with an error', async (t) => {
  const { subscribe, next, allHeard } = await rig(t)
  subscribe()
  ;(await next()).refuse(-32602)
  assert.deepEqual(await allHeard(), ['Error'])
})

test('a subscription cancelled before its confirmation delivers nothing and is unsubscribed at the gateway', async (t) => {
  const { connection, subscribe, next, allHeard } = await rig(t)
  connection.unsubscribe(subscribe())
  const first = await next()
  first.answer()
  first.tell('one')
  assert.equal((await next()).method, 'eth_unsubscribe')
  assert.deepEqual(await allHeard(), [])
})

test('an oversized request fails alone, and the other requests are retried', async (t) => {
  const { connection, next } = await rig(t)
  const [short, long] = [connection.request('short'), connection.request('long', ['0'.repeat(99)])]
  await next()
  ;(await next()).socket.close(1009)
  ;(await next()).answer()
  assert.deepEqual([(await short).result, (await long).error?.code], ['0xa', -32600])
})

test('the connection fails over from a silent gateway, and requests time out', async (t) => {
  const left = Promise.withResolvers<string>()
  const { connection } = await rig(t, { silenceMs: 20, timeoutMs: 20, onDisconnect: left.resolve })
  assert.match(await left.promise, /a$/)
  assert.match(connection.url, /b$/)
  assert.equal((await connection.request('eth_chainId')).error?.code, -32002)
})

test('the connection fails over from a gateway that is cut off from its cluster', async (t) => {
  const left = Promise.withResolvers<string>()
  const { next } = await rig(t, { silenceMs: 200, onDisconnect: left.resolve })
  const probe = await next()
  assert.equal(probe.method, 'eth_blockNumber')
  const heard = t.mock.fn()
  probe.socket.on('message', heard)
  probe.refuse(-32005)
  assert.match(await left.promise, /a$/)
  assert.equal(heard.mock.callCount(), 0, 'it must fail over immediately, without another probe')
})

test('a filter poll is not retried, because its lost response may have contained changes', async (t) => {
  const { connection, next } = await rig(t)
  const polled = connection.request('eth_getFilterChanges', ['0x1'])
  ;(await next()).socket.close()
  assert.equal((await polled).error?.code, 4900)
})
