import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { after, before, test } from 'node:test'
import { type WebSocket, WebSocketServer } from 'ws'
import { faultCode } from '#base/lib/fault.ts'
import { createWebSocketClient } from './client.ts'

let server: WebSocketServer
let url: string
const client = createWebSocketClient()
const limits = { timeoutMs: 60_000, messageBytesMax: 1_000 }

before(async () => {
  server = new WebSocketServer({ port: 0, host: '127.0.0.1' })
  server.on('connection', (socket, { headers }) => {
    socket.send(headers.authorization ?? 'welcome')
    socket.on('message', (data) => {
      if (String(data) === 'go away') socket.close()
      else if (String(data) === 'flood') socket.send('x'.repeat(2_000))
      else if (String(data) === 'binary') socket.send(Buffer.from('x'))
      else if (String(data) === 'fragments') {
        for (let i = 1; i <= 20_000; i++) socket.send('x', { fin: i === 20_000 })
      } else if (String(data) === 'pieces') {
        socket.send('one ', { fin: false })
        socket.ping('there?')
        socket.once('pong', (payload) => socket.send(`text, ${String(payload)} ${'é'.repeat(200)}`))
      } else socket.send(`echo ${String(data)}`)
    })
  })
  await new Promise<void>((listening) => server.once('listening', listening))
  url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}`
})
after(() => {
  for (const socket of server.clients) socket.terminate()
  server.close()
})

/** Sends a message after the welcome, and closes after one further message. */
async function talk(send: string, options = limits, at = url): Promise<{ texts: string[]; lost: unknown }> {
  const connection = await client.connect(at, options)
  const { promise, resolve } = Promise.withResolvers<unknown>()
  const texts: string[] = []
  await new Promise((later) => setTimeout(later, 20)) // messages that arrive before the handler is set must not be lost
  connection.onLost(resolve)
  connection.onMessage((text) => {
    if (texts.push(text) === 1) connection.send(send)
    else connection.close()
  })
  return { texts, lost: await promise }
}

test('the client delivers messages in order, including those that precede the handler', async () => {
  assert.deepEqual((await talk('hello')).texts, ['welcome', 'echo hello'])
})

test('the client reports the loss when the server closes', async () => {
  assert.match(String((await talk('go away')).lost), /closed the connection/)
})

test('the client reassembles fragmented messages of any length', async () => {
  assert.equal((await talk('pieces')).texts[1], `one text, there? ${'é'.repeat(200)}`)
  for (const length of [0, 120, 121, 900]) {
    const text = 'x'.repeat(length)
    assert.equal((await talk(text)).texts[1], `echo ${text}`)
  }
})

test('a message in more fragments than ws allows by default arrives whole', async () => {
  const { texts } = await talk('fragments', { ...limits, messageBytesMax: 20_000 })
  assert.equal(texts[1], 'x'.repeat(20_000))
})

test('a message over the limit closes the connection with a fault that names the limit', async () => {
  const { texts, lost } = await talk('flood')
  assert.deepEqual([texts, faultCode(lost)], [['welcome'], 'net/response-too-large'])
  assert.match(String(lost), /limit of 1000 bytes/)
})

test('a binary message closes the connection', async () => {
  assert.equal(faultCode((await talk('binary')).lost), 'net/protocol')
})

test('credentials in the URL are sent percent-decoded', async () => {
  const { texts } = await talk('hello', limits, url.replace('//', '//me:p%40ss@'))
  assert.equal(texts[0], `Basic ${btoa('me:p@ss')}`)
})

test('connect times out if the handshake gets no response', async (t) => {
  const mute = createServer((socket) => socket.resume()).listen(0, '127.0.0.1')
  t.after(() => mute.close())
  await once(mute, 'listening')
  const address = `ws://127.0.0.1:${(mute.address() as AddressInfo).port}`
  await assert.rejects(client.connect(address, { ...limits, timeoutMs: 20 }), /no response within 20 ms/)
})

test('connect fails with net/unreachable if nothing listens', async () => {
  await assert.rejects(client.connect('ws://127.0.0.1:1', limits), { code: 'net/unreachable' })
})

test('the client pings a silent peer and disconnects a minute after its last bytes', async (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] })
  const mute = new WebSocketServer({ port: 0, host: '127.0.0.1', autoPong: false })
  t.after(() => mute.close())
  await once(mute, 'listening')
  const accepted = once(mute, 'connection')
  const connection = await client.connect(`ws://127.0.0.1:${(mute.address() as AddressInfo).port}`, limits)
  const received = Promise.withResolvers<string>()
  const lost = Promise.withResolvers<unknown>()
  connection.onMessage(received.resolve)
  connection.onLost(lost.resolve)
  const [peer] = (await accepted) as [WebSocket]
  mute.on('connection', (other) => other.terminate())
  const pinged = (afterMs: number): Promise<unknown> => {
    t.mock.timers.tick(afterMs)
    return once(peer, 'ping')
  }
  await pinged(45_000)
  peer.send('here')
  await received.promise
  await pinged(60_000)
  t.mock.timers.tick(1_000)
  assert.match(String(await lost.promise), /no data or pong/)
})

test('the client gives up a silent connection within seconds if its host is unreachable', async (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] })
  const connection = await createWebSocketClient(async () => false).connect(url, limits)
  const lost = new Promise((resolve) => connection.onLost(resolve))
  connection.onMessage(() => {})
  t.mock.timers.tick(2_000)
  assert.match(String(await lost), /silent, and 127.0.0.1 does not accept a new one/)
})

test('the client gives up a silent connection within seconds if a new one gets a response', async (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] })
  const accepted = once(server, 'connection')
  const connection = await client.connect(url, limits)
  const [peer] = (await accepted) as [WebSocket]
  peer.pause() // like a dead backend behind a load balancer
  const lost = new Promise((resolve) => connection.onLost(resolve))
  await new Promise((welcomed) => connection.onMessage(welcomed))
  const compared = once(server, 'connection')
  t.mock.timers.tick(6_000)
  await once(((await compared) as [WebSocket])[0], 'close')
  t.mock.timers.tick(2_000)
  assert.match(String(await lost), /silent, but a new one gets a response/)
})
