/**
 * Tests the resuming connection of clients/ in cases that a healthy cluster never produces. The test acts as
 * the gateway.
 */
import assert from 'node:assert/strict'
import { on, once } from 'node:events'
import type { AddressInfo } from 'node:net'
import test, { type TestContext } from 'node:test'
import { createClient, webSocket } from 'viem'
import { type WebSocket, WebSocketServer } from 'ws'
import { Connection, type ConnectionOptions } from '#clients/connection.ts'
import { stateChangeActions } from '#clients/viem-state-changes.ts'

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
  const received: unknown[] = []
  const listener = {
    onEvent: (event: unknown) => received.push(event),
    onError: ({ name }: Error) => received.push(name),
  }
  const next = async () => {
    const [socket, data] = (await calls.next()).value as [WebSocket, Buffer]
    const { id, method, params } = JSON.parse(data.toString())
    const send = (message: object): void => socket.send(JSON.stringify(message))
    return {
      socket,
      method,
      params,
      respond: () => send({ id, result: '0xa' }),
      reject: (code: number) => send({ id, error: { code, message: 'no' } }),
      end: () =>
        send({
          method: 'eth_subscription',
          params: { subscription: '0xa', error: { code: -32000, message: 'no' } },
        }),
      notify: (result: unknown) =>
        send({
          method: 'eth_subscription',
          params: { subscription: '0xa', result, cursor: `behind ${result}` },
        }),
    }
  }
  /** Returns what the listener has received, once all earlier messages have arrived. */
  const allReceived = async (): Promise<unknown[]> => {
    await Promise.all([connection.request('eth_chainId'), next().then((call) => call.respond())])
    return received
  }
  return {
    url,
    connection,
    next,
    allReceived,
    listener,
    subscribe: () => connection.subscribe(['logs', { topics: [] }], listener),
  }
}

test('a cursor is retried at a busy gateway; a rejected cursor is reported as a gap, and events continue', async (t) => {
  const { subscribe, next, allReceived } = await rig(t)
  subscribe()
  const first = await next()
  first.respond()
  first.notify('one')
  first.socket.close()
  for (const code of [-32005, -32000]) {
    const again = await next()
    assert.deepEqual(again.params, ['logs', { topics: [], cursor: 'behind one' }])
    again.reject(code)
  }
  const anew = await next()
  assert.equal(anew.params[1].cursor, true)
  anew.respond()
  anew.notify('two')
  assert.deepEqual(await allReceived(), ['one', 'GapError', 'two'])
})

test('state changes start after a given cursor, and start over with a gap if the gateway ends them', async (t) => {
  const { connection, listener, next, allReceived } = await rig(t)
  connection.subscribe(['stateChanges', { cursor: 'of a page' }], listener)
  const first = await next()
  assert.deepEqual(first.params, ['stateChanges', { cursor: 'of a page' }])
  first.respond()
  first.notify('one')
  first.end()
  const anew = await next()
  assert.deepEqual(anew.params, ['stateChanges', { cursor: true }])
  anew.respond()
  anew.socket.close()
  const again = await next()
  again.respond()
  again.notify('two')
  assert.deepEqual(await allReceived(), ['one', 'GapError', 'two'])
})

test("watchStateChanges ends at a disconnect of viem's own transport, which would start over at the head", async (t) => {
  const { url, next } = await rig(t)
  const client = createClient({ transport: webSocket(url, { reconnect: { delay: 1 }, keepAlive: false }) })
  const received: unknown[] = []
  const { promise: ended, resolve } = Promise.withResolvers<unknown>()
  void stateChangeActions(client).watchStateChanges({
    onChange: ({ number }) => received.push(number) > 2 && resolve('continued'),
    onError: ({ name }) => received.push(name),
  })
  const first = await next()
  first.respond()
  first.notify({ number: '0x1', accounts: {} })
  first.socket.close()
  let again = await next()
  while (again.method !== 'eth_subscribe') again = await next()
  again.respond()
  again.notify({ number: '0x9', accounts: {} })
  const method = await Promise.race([ended, next().then(({ method }) => method)])
  ;(await client.transport.getRpcClient()).close()
  assert.deepEqual([received, method], [[1n, 'SocketClosedError'], 'eth_unsubscribe'])
})

test('a disconnect before the first cursor is reported as a gap', async (t) => {
  const { subscribe, next, allReceived } = await rig(t)
  subscribe()
  const first = await next()
  first.respond()
  first.socket.close()
  ;(await next()).respond()
  assert.deepEqual(await allReceived(), ['GapError'])
})

test('a rejected subscription ends with an error', async (t) => {
  const { subscribe, next, allReceived } = await rig(t)
  subscribe()
  ;(await next()).reject(-32602)
  assert.deepEqual(await allReceived(), ['Error'])
})

test('a subscription cancelled before its confirmation delivers nothing and is unsubscribed at the gateway', async (t) => {
  const { connection, subscribe, next, allReceived } = await rig(t)
  connection.unsubscribe(subscribe())
  const first = await next()
  first.respond()
  first.notify('one')
  assert.equal((await next()).method, 'eth_unsubscribe')
  assert.deepEqual(await allReceived(), [])
})

test('an oversized request fails alone, and the other requests are retried', async (t) => {
  const { connection, next } = await rig(t)
  const short = connection.request('short')
  const long = connection.request('long', ['0'.repeat(99)])
  await next()
  ;(await next()).socket.close(1009)
  ;(await next()).respond()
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
  const onMessage = t.mock.fn()
  probe.socket.on('message', onMessage)
  probe.reject(-32005)
  assert.match(await left.promise, /a$/)
  assert.equal(onMessage.mock.callCount(), 0, 'it must fail over immediately, without another probe')
})

test('a filter poll is not retried, because its lost response may have contained changes', async (t) => {
  const { connection, next } = await rig(t)
  const polled = connection.request('eth_getFilterChanges', ['0x1'])
  ;(await next()).socket.close()
  assert.equal((await polled).error?.code, 4900)
})
