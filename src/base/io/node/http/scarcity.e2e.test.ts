/** Busy callers that geth serves are served too, and a protection acts only once something is scarce. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants } from 'node:http2'
import { createConnection } from 'node:net'
import { text } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import { createMemoryBudget } from '#base/io/memory-budget.ts'
import { type HttpGate, type HttpHandler, plain } from '#base/io/net/http.ts'
import { connectRaw } from '#base/io/testing/raw-http.ts'
import { runFor } from '#base/io/testing/running-time.ts'
import { waitFor } from '#test/support/wait.ts'
import type { HttpLimits } from './limits.ts'
import { createHttpServer } from './server.ts'

const POST = 'POST / HTTP/1.1\r\nHost: x\r\n'
const bodyLength: HttpHandler = async ({ body }) => plain(200, String(body.length))
const until = (what: string, holds: () => boolean) => waitFor(what, 30_000, () => holds() || undefined)

/** Starts a server. Its `state` counts the requests at the gate, and sets whether memory is low. */
async function open(t: TestContext, handler: HttpHandler, limits: Partial<HttpLimits> = {}) {
  const state = { admitted: 0, isLowOnMemory: false }
  const gate: HttpGate = {
    enter: () => void state.admitted++,
    left: () => void state.admitted--,
    isLowOnMemory: () => state.isLowOnMemory,
  }
  const uses = [{ source: 'option', usedBytes: 0, limitBytes: 4_000_000_000 }] as const
  const budget = createMemoryBudget(uses, { isLowOnMemory: () => state.isLowOnMemory }, () => 1)
  const options = { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000_000, gate, budget }
  const listener = await createHttpServer(limits).listen(options, handler)
  t.after(() => listener.close({ graceMs: 0 }))
  return { port: listener.port, state }
}

async function openSession(t: TestContext, port: number): Promise<ClientHttp2Session> {
  const session = connect(`http://127.0.0.1:${port}`, { maxSessionMemory: 1_000 }).on('error', () => {})
  t.after(() => session.destroy())
  await once(session, 'remoteSettings')
  return session
}

function post(session: ClientHttp2Session, path = '/'): ClientHttp2Stream {
  return session
    .request({ ':method': 'POST', ':path': path })
    .on('error', () => {})
    .end('abc')
}

async function lengthOf(response: IncomingMessage): Promise<number> {
  let length = 0
  for await (const bytes of response) length += (bytes as Buffer).length
  return length
}

test('callers that pause get their large responses, until memory is low', async (t) => {
  const body = new Uint8Array(20_000_000)
  const limits = { stalledTimeMinMs: 100 }
  const { port, state } = await open(t, () => ({ status: 200, headers: {}, body }), limits)
  const request = () => new Promise<IncomingMessage>((resolve) => get({ port, host: '127.0.0.1' }, resolve))

  const paused = await Promise.all(Array.from({ length: 8 }, request))
  await runFor(1_600)
  assert.deepEqual(await Promise.all(paused.map(lengthOf)), Array(8).fill(body.length))

  const stalled = await Promise.all(Array.from({ length: 8 }, request))
  state.isLowOnMemory = true
  await until('the backlog is within its limit', () => state.admitted <= 4)
  const outcomes = await Promise.allSettled(stalled.map(lengthOf))
  assert.ok(outcomes.some(({ status }) => status === 'rejected'))
})

test('responses that were buffered earlier are dropped when memory becomes low, though none is added', async (t) => {
  // Two responses exceed the limit even if the kernel has taken 10 MB of each.
  const body = new Uint8Array(40_000_000)
  const limits = { unreadBytesMax: 45_000_000, stalledTimeMinMs: 3_600_000 }
  const { port, state } = await open(t, () => ({ status: 200, headers: {}, body }), limits)
  const request = () => new Promise<IncomingMessage>((resolve) => get({ port, host: '127.0.0.1' }, resolve))
  const session = await openSession(t, port)

  const responses = await Promise.all(Array.from({ length: 4 }, request))
  for (const response of responses) response.on('error', () => {})
  await Promise.all(Array.from({ length: 4 }, () => once(post(session), 'response')))
  await runFor(600)
  assert.equal(state.admitted, 8)

  state.isLowOnMemory = true
  await until('one response is left', () => state.admitted <= 1)
  await runFor(600)
  assert.equal(state.admitted, 1)
})

test('the headers of requests count towards the memory of both protocols', async (t) => {
  const { port, state } = await open(t, bodyLength, { heldBytesMax: 120_000 })
  state.isLowOnMemory = true
  const cookie = 'x'.repeat(50_000)

  const clients = Array.from({ length: 3 }, () => connectRaw(port))
  for (const client of clients) client.send(`${POST}Cookie: ${cookie}\r\nContent-Length: 1\r\n\r\n`)
  const [first] = await Promise.any(clients.map((client) => client.responses(1)))
  assert.equal(first?.status, 503)
  for (const client of clients) client.close()
  await until('the gate is empty', () => state.admitted === 0)

  const session = await openSession(t, port)
  let resets = 0
  for (let i = 0; i < 10; i++) session.request({ ':method': 'POST', cookie }).on('error', () => resets++)
  await until('all but two streams are reset', () => resets === 8)
  assert.equal(state.admitted, 2)
})

test('incomplete requests are dropped only while memory is low', async (t) => {
  const { port, state } = await open(t, bodyLength, { heldBytesMax: 10_000 })
  const statuses = []
  for (const isLowOnMemory of [false, true]) {
    state.isLowOnMemory = isLowOnMemory
    const client = connectRaw(port)
    client.send(`${POST}Content-Length: 100001\r\n\r\n${'x'.repeat(100_000)}`)
    if (!isLowOnMemory) await runFor(100).then(() => client.send('x'))
    statuses.push((await client.responses(1))[0]?.status)
    client.close()
  }
  assert.deepEqual(statuses, [200, 503])
})

test('headers may have 1 MiB as in geth, unless memory is low', async (t) => {
  const { port, state } = await open(t, bodyLength)
  const statusOf = async (bytes: number): Promise<number | undefined> => {
    const client = connectRaw(port)
    client.send(`${POST}Cookie: ${'x'.repeat(bytes)}\r\n\r\n`)
    const [response] = await client.responses(1)
    client.close()
    return response?.status
  }

  assert.deepEqual([await statusOf(1_040_000), await statusOf(1_060_000)], [200, 431])
  state.isLowOnMemory = true
  assert.deepEqual([await statusOf(60_000), await statusOf(70_000)], [200, 503])
})

test('a body may have any number of tiny chunks, also before a half-close', async (t) => {
  const { port } = await open(t, bodyLength)
  const client = connectRaw(port)
  client.send(`${POST}Transfer-Encoding: chunked\r\n\r\n${'1\r\nx\r\n'.repeat(100_000)}0\r\n\r\n`)
  client.socket.end()
  assert.equal((await client.responses(1))[0]?.body, '100000')
  client.close()
})

test('a pool of unused connections can grow while connections are not scarce', async (t) => {
  const limits = { silentConnectionsMax: 2, silentOpeningsMax: 0, silentTimeMinMs: 0 }
  const { port } = await open(t, bodyLength, limits)
  const pool = Array.from({ length: 20 }, () => connectRaw(port))
  await runFor(200)

  for (const client of pool) client.send(`${POST}Connection: close\r\n\r\n`)
  for (const client of pool) assert.equal((await client.ended())[0]?.status, 200)
})

test('an HTTP/2 caller may cancel any number of requests, before or during their responses', async (t) => {
  const large = plain(200, 'x'.repeat(200_000))
  const { port, state } = await open(t, (request) => (request.target === '/' ? bodyLength(request) : large))
  const session = await openSession(t, port)

  for (let round = 0; round < 16; round++) {
    const early = Array.from({ length: 150 }, () => post(session))
    const late = Array.from({ length: 70 }, () => post(session, '/large'))
    const kept = Array.from({ length: 20 }, () => text(post(session)))
    await new Promise(setImmediate)
    for (const stream of early) stream.close(constants.NGHTTP2_CANCEL)
    for (const stream of late) stream.once('response', () => stream.close(constants.NGHTTP2_CANCEL))
    assert.deepEqual(await Promise.all(kept), Array(20).fill('3'), `round ${round}`)
  }
  await until('the gate is empty', () => state.admitted === 0)
})

test('a cancelled request counts at the gate until its handler has finished', async (t) => {
  const release = Promise.withResolvers<void>()
  const signals: AbortSignal[] = []
  const { port, state } = await open(t, ({ signal }) => {
    signals.push(signal)
    return release.promise.then(() => plain(200, 'late'))
  })
  const stream = post(await openSession(t, port))
  const client = connectRaw(port)
  client.send(`${POST}\r\n`)
  await until('both are handled', () => signals.length === 2)

  stream.close(constants.NGHTTP2_CANCEL)
  client.socket.resetAndDestroy()
  await until('both are aborted', () => signals.every(({ aborted }) => aborted))
  assert.equal(state.admitted, 2)

  release.resolve()
  await until('the gate is empty', () => state.admitted === 0)
})

const FRAME = { data: 0, headers: 1, reset: 3, settings: 4, ping: 6, goAway: 7 }
const END_STREAM = 1
const END_HEADERS = 4
/** `GET http://x/` in HPACK. */
const GET_BLOCK = [0x82, 0x86, 0x84, 0x01, 0x01, 0x78]

function frame(type: number, { flags = 0, id = 0 }, payload: readonly number[] = []): Buffer {
  const bytes = Buffer.from([0, 0, payload.length, type, flags, 0, 0, 0, 0, ...payload])
  bytes.writeUInt32BE(id, 5)
  return bytes
}

const getFrame = (id: number) => frame(FRAME.headers, { flags: END_STREAM | END_HEADERS, id }, GET_BLOCK)
const cancelFrame = (id: number) => frame(FRAME.reset, { id }, [0, 0, 0, constants.NGHTTP2_CANCEL])
const pingFrame = () => frame(FRAME.ping, {}, Array(8).fill(0))

for (const [name, framesOf] of Object.entries({
  'cancellations, each with a ping as Go sends it': (id: number) => [
    getFrame(id),
    cancelFrame(id),
    pingFrame(),
  ],
  pings: () => [pingFrame()],
  settings: () => [frame(FRAME.settings, {})],
}))
  test(`an HTTP/2 connection survives 5,000 ${name}`, async (t) => {
    const { port, state } = await open(t, async () => plain(200, 'served'))
    const socket = createConnection(port, '127.0.0.1')
    t.after(() => socket.destroy())
    const lastId = 10_001
    socket.write(
      Buffer.concat([
        Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'),
        frame(FRAME.settings, {}),
        ...Array.from({ length: 5_000 }, (_, i) => framesOf(2 * i + 1)).flat(),
        getFrame(lastId),
      ]),
    )

    let bytes = Buffer.alloc(0)
    for await (const piece of socket) {
      bytes = Buffer.concat([bytes, piece as Buffer])
      for (; bytes.length >= 9 && bytes.length >= 9 + bytes.readUIntBE(0, 3);) {
        assert.notEqual(bytes[3], FRAME.goAway)
        if (bytes[3] === FRAME.data && bytes.readUInt32BE(5) === lastId)
          return void (await until('the gate is empty', () => state.admitted === 0))
        bytes = bytes.subarray(9 + bytes.readUIntBE(0, 3))
      }
    }
    assert.fail('the connection has closed')
  })
