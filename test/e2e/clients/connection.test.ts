/** The cases that a healthy cluster does not show. The test plays the gateway. */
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
  /** What the listener has heard once all earlier messages have arrived. */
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

test('a cursor is tried again at a busy gateway; a refused one is reported as a gap, and events go on', async (t) => {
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

test('a loss before the first cursor is a gap too', async (t) => {
  const { subscribe, next, allHeard } = await rig(t)
  subscribe()
  const first = await next()
  first.answer()
  first.socket.close()
  ;(await next()).answer()
  assert.deepEqual(await allHeard(), ['GapError'])
})

test('a refused subscription ends with an error', async (t) => {
  const { subscribe, next, allHeard } = await rig(t)
  subscribe()
  ;(await next()).refuse(-32602)
  assert.deepEqual(await allHeard(), ['Error'])
})

test('a subscription that is ended before it is granted hears nothing, and ends at the gateway too', async (t) => {
  const { connection, subscribe, next, allHeard } = await rig(t)
  connection.unsubscribe(subscribe())
  const first = await next()
  first.answer()
  first.tell('one')
  assert.equal((await next()).method, 'eth_unsubscribe')
  assert.deepEqual(await allHeard(), [])
})

test('a request that is too long fails alone, and the others are repeated', async (t) => {
  const { connection, next } = await rig(t)
  const [short, long] = [connection.request('short'), connection.request('long', ['0'.repeat(99)])]
  await next()
  ;(await next()).socket.close(1009)
  ;(await next()).answer()
  assert.deepEqual([(await short).result, (await long).error?.code], ['0xa', -32600])
})

test('a silent gateway is left for the next one, and a request does not wait for ever', async (t) => {
  const left = Promise.withResolvers<string>()
  const { connection } = await rig(t, { silenceMs: 20, timeoutMs: 20, onDisconnect: left.resolve })
  assert.match(await left.promise, /a$/)
  assert.match(connection.url, /b$/)
  assert.equal((await connection.request('eth_chainId')).error?.code, -32002)
})

test('a gateway that is cut off from its cluster is left for the next one', async (t) => {
  const left = Promise.withResolvers<string>()
  const { next } = await rig(t, { silenceMs: 200, onDisconnect: left.resolve })
  const probe = await next()
  assert.equal(probe.method, 'eth_blockNumber')
  const heard = t.mock.fn()
  probe.socket.on('message', heard)
  probe.refuse(-32005)
  assert.match(await left.promise, /a$/)
  assert.equal(heard.mock.callCount(), 0, 'at once, and not after a further probe')
})

test('a poll of a filter is not repeated, because its lost answer may have had changes', async (t) => {
  const { connection, next } = await rig(t)
  const polled = connection.request('eth_getFilterChanges', ['0x1'])
  ;(await next()).socket.close()
  assert.equal((await polled).error?.code, 4900)
})
