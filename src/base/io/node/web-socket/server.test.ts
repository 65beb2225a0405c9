import assert from 'node:assert/strict'
import { after, before, test, type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { once } from 'node:events'
import { WebSocket } from 'ws'
import type { ServedWebSocket } from '#base/io/net/web-socket.ts'
import { createHttpServer } from '#base/io/node/http/server.ts'
import type { HttpListener } from '#base/io/net/http.ts'
import type { UpgradedSocket } from '#base/io/net/upgraded-socket.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { openExchange } from '#base/io/testing/http-exchange.ts'
import { createWebSocketClient } from './client.ts'
import { webSocketLimits } from './limits.ts'
import { createWebSocketServer } from './server.ts'

const UPGRADE = {
  connection: 'upgrade',
  upgrade: 'websocket',
  'sec-websocket-version': '13',
  'sec-websocket-key': 'dGhlIHNhbXBsZSBub25jZQ==',
}
const limits = { timeoutMs: 60_000, messageBytesMax: 1_000_000 }
const server = createWebSocketServer({ messageBytesMax: 200_000 })
const client = createWebSocketClient()
let listener: HttpListener

const budgetOf = (bytesMax: number) => ({ isExceeded: (bytes: number) => bytes > bytesMax })

/** Returns the code of the close frame that these bytes begin with. */
function closeCodeOf(bytes: Uint8Array | undefined): number {
  assert.equal(bytes?.[0], 0x88)
  return Buffer.from(bytes).readUInt16BE(2)
}

before(async () => {
  listener = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1_000 }, (request) =>
    server.accept(request, (connection) => {
      connection.onMessage((message) => {
        if (fromUtf8(message) === 'leave') connection.close(1013, 'come back later')
        else connection.send(['echo ', message])
      })
    }),
  )
})
after(() => listener.close({ graceMs: 0 }))

test('a WebSocket client exchanges messages with a handler of the HTTP server', async () => {
  const connection = await client.connect(`ws://127.0.0.1:${listener.port}`, limits)
  const lost = Promise.withResolvers<unknown>()
  connection.onLost(lost.resolve)
  const requested = ['one', 'é🐑', 'x'.repeat(100_000)]
  const responses: string[] = []
  const all = Promise.withResolvers<void>()
  connection.onMessage((text) => {
    responses.push(text)
    if (responses.length === requested.length) all.resolve()
  })
  for (const text of requested) connection.send(text)
  await all.promise
  assert.deepEqual(
    responses,
    requested.map((text) => `echo ${text}`),
  )
  connection.send('leave')
  assert.match(String(await lost.promise), /1013/)
})

test('a WebSocket with a large backlog is not read until the backlog has shrunk', async (t) => {
  const first = Promise.withResolvers<ServedWebSocket>()
  let received = 0
  const own = await createHttpServer().listen(
    { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000 },
    (request) =>
      server.accept(request, (served) =>
        served.onMessage((message) => {
          if (received++ === 0) served.setBacklog?.(webSocketLimits.backlogBytesMax.value + 1)
          first.resolve(served)
          served.send([message])
        }),
      ),
  )
  t.after(() => own.close({ graceMs: 0 }))
  const socket = new WebSocket(`ws://127.0.0.1:${own.port}`).on('error', () => {})
  await once(socket, 'open')
  socket.send('one')
  await once(socket, 'message')
  socket.send('two')
  await sleep(30)
  assert.equal(received, 1)
  ;(await first.promise).setBacklog?.(0)
  assert.equal(String((await once(socket, 'message'))[0]), 'two')
})

/** Connects to a server that holds every message as backlog, and has filled the socket of a caller that does not read. */
async function openBlocked(t: TestContext, budget: ReturnType<typeof budgetOf>) {
  const sockets = createWebSocketServer({ messageBytesMax: 200_000, budget })
  const lost = Promise.withResolvers<void>()
  const http = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1 }, (request) =>
    sockets.accept(request, (served) => {
      let backlogBytes = 0
      served.onLost(lost.resolve)
      served.onMessage(({ length }) => {
        served.setBacklog?.((backlogBytes += length))
        while (served.unreadBytes() < 1_000_000 && backlogBytes < 2_000_000)
          served.send([new Uint8Array(50_000)])
      })
    }),
  )
  t.after(() => http.close({ graceMs: 0 }))

  const caller = new WebSocket(`ws://127.0.0.1:${http.port}`)
  await once(caller, 'open')
  caller.pause()
  const write = async (bytes: number): Promise<void> => {
    const message = new Uint8Array(100_000)
    for (let left = bytes; left > 0; left -= message.length)
      assert.ifError(await new Promise((written) => caller.send(message, written)))
  }
  return { caller, write, lost: lost.promise }
}

test('a caller that writes far more than the backlog limit before it reads is not blocked', async (t) => {
  const { caller, write } = await openBlocked(t, budgetOf(200_000_000))
  await write(40_000_000)
  assert.equal(caller.readyState, WebSocket.OPEN)
})

test('such a caller is paused at the memory limit, and then closed with a reason that it can read', async (t) => {
  // Let ten seconds pass for each one, because the server waits that long for the caller to read.
  const startMs = performance.now()
  const now = performance.now.bind(performance)
  t.mock.method(performance, 'now', () => startMs + 10 * (now() - startMs))

  const { caller, write, lost } = await openBlocked(t, budgetOf(10_000_000))
  await Promise.all([write(60_000_000), lost])
  caller.resume()
  const [code, reason] = await once(caller, 'close')
  assert.equal(code, 1008)
  assert.match(String(reason), /--max-memory/)
})

test('a message may have more fragments than `ws` allows by default, and need not be UTF-8', async (t) => {
  const sockets = createWebSocketServer({ messageBytesMax: 300_000 })
  const own = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1 }, (request) =>
    sockets.accept(request, (served) => served.onMessage(({ length }) => served.send([String(length)]))),
  )
  t.after(() => own.close({ graceMs: 0 }))
  const caller = await openExchange(own.port, { headers: UPGRADE })
  const fragment = (first: number) => Uint8Array.of(first, 0x81, 0, 0, 0, 0, 0xff)
  caller.send(Buffer.concat([fragment(0x01), ...Array(269_998).fill(fragment(0x00)), fragment(0x80)]))
  assert.equal(Buffer.from((await caller.read()) ?? []).toString('latin1', 2), '270000')
})

test('the fragments of one read count towards the memory limit', async (t) => {
  const small = createWebSocketServer({ messageBytesMax: 200_000, budget: budgetOf(100_000) })
  const own = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1 }, (request) =>
    small.accept(request, () => {}),
  )
  t.after(() => own.close({ graceMs: 0 }))
  const caller = await openExchange(own.port, { headers: UPGRADE })
  const fragment = (first: number) => Uint8Array.of(first, 0x81, 0, 0, 0, 0, 0)
  caller.send(Buffer.concat([fragment(0x01), ...Array(1_000).fill(fragment(0x00))]))
  assert.equal(closeCodeOf(await caller.read()), 1008)
})

test('the close frame for an oversized message names the option', async () => {
  const caller = new WebSocket(`ws://127.0.0.1:${listener.port}`)
  await once(caller, 'open')
  caller.send('x'.repeat(200_001))
  assert.deepEqual((await once(caller, 'close')).map(String), [
    '1009',
    'the message exceeds --max-message-size',
  ])
})

test('an oversized message closes only its own connection', async () => {
  const url = `ws://127.0.0.1:${listener.port}`
  const greedy = await client.connect(url, limits)
  const other = await client.connect(url, limits)
  const lost = Promise.withResolvers<unknown>()
  greedy.onLost(lost.resolve)
  greedy.onMessage(() => {})
  greedy.send('x'.repeat(300_000))
  assert.match(String(await lost.promise), /1009/)
  const response = Promise.withResolvers<string>()
  other.onMessage(response.resolve)
  other.send('still here')
  assert.equal(await response.promise, 'echo still here')
  other.close()
})

test('the connection with the most incomplete message data is closed at the memory limit', async () => {
  const small = createWebSocketServer({ messageBytesMax: 200_000, budget: budgetOf(150_000) })
  const own = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1 }, (request) =>
    small.accept(request, (connection) => connection.onMessage(() => connection.send(['whole']))),
  )
  const greedy = await openExchange(own.port, { headers: UPGRADE })
  const other = await openExchange(own.port, { headers: UPGRADE })
  const begin = Uint8Array.of(0x82, 0xff, 0, 0, 0, 0, 0, 1, 0x86, 0xa0, 0, 0, 0, 0) // binary, 100,000 bytes
  const part = (bytes: number): Uint8Array => new Uint8Array(bytes)
  // Whole messages and pings do not count.
  for (let i = 0; i < 3; i++) {
    for (const bytes of [begin, part(100_000), Uint8Array.of(0x89, 0x80, 0, 0, 0, 0)]) other.send(bytes)
    assert.equal(Buffer.from((await other.read()) ?? []).toString('latin1', 2, 7), 'whole')
  }
  for (const bytes of [begin, part(90_000)]) greedy.send(bytes)
  for (const bytes of [begin, part(80_000)]) other.send(bytes)
  assert.equal(closeCodeOf(await greedy.read()), 1008)
  other.send(part(20_000))
  assert.match(Buffer.from((await other.read()) ?? []).toString('latin1'), /whole/)
  other.disconnect()
  await own.close({ graceMs: 0 })
})

/** Opens connections whose clients read nothing until they are resumed. */
async function openStalled(t: TestContext, count: number, unsentBytesMax: number, unreadBytesMax = 500_000) {
  const own = createWebSocketServer({ messageBytesMax: 1, budget: budgetOf(unsentBytesMax) })
  let served: ServedWebSocket | undefined
  // The HTTP server would close a connection that was handed a whole message at once.
  const http = await createHttpServer({ unreadBytesMax }).listen(
    { host: '127.0.0.1', port: 0, bodyBytesMax: 1 },
    (request) => own.accept(request, (connection) => (served = connection)),
  )
  t.after(() => http.close({ graceMs: 0 }))
  const all = []
  while (all.length < count) {
    const reader = new WebSocket(`ws://127.0.0.1:${http.port}`)
    const events: unknown[] = []
    reader.on('message', ({ length }: Buffer) => events.push(length)).on('pong', () => events.push('pong'))
    await once(reader, 'open')
    reader.pause()
    const read = async (): Promise<unknown[]> => {
      reader.resume()
      const [code] = await once(reader, 'close')
      return [...events, code]
    }
    all.push({ served: served as ServedWebSocket, reader, read })
  }
  return all
}
/** More than the system buffers for a connection. */
const LONG = 12_000_000

test('slow clients share one large message, which neither a pong nor a close frame splits', async (t) => {
  const all = await openStalled(t, 3, 1.5 * LONG)
  const message = new Uint8Array(LONG)
  for (const { served, reader } of all) {
    served.send([message], ['end'])
    assert.ok(served.flushed())
    served.close(1001, '')
    reader.ping()
  }
  for (const { read } of all)
    assert.deepEqual(
      (await read()).filter((one) => one !== 'pong'),
      [LONG, 3, 1001],
    )
})

test('the client with the largest backlog is disconnected at the limit of unsent messages', async (t) => {
  const all = await openStalled(t, 2, 2.5 * LONG)
  all.forEach(({ served }, i) => {
    served.send([new Uint8Array((i + 1) * LONG)])
    served.close(1001, '')
  })
  assert.deepEqual(await Promise.all(all.map(({ read }) => read())), [[LONG, 1001], [1006]])
})

test('a client that is closed within a message of megabytes gets its rest, and then the reason', async (t) => {
  const [{ served, read } = assert.fail()] = await openStalled(t, 1, 2 * LONG, LONG)
  const bytes = LONG * (2 / 3)
  for (let i = 0; i < 5; i++) served.send([new Uint8Array(bytes)])
  assert.deepEqual((await read()).slice(-2), [bytes, 1008])
})

test('a streamed message is sent in order, and its failure closes the connection', async (t) => {
  const [{ served, read } = assert.fail()] = await openStalled(t, 1, LONG)
  for (const last of [() => undefined, () => Promise.reject(new Error('lost'))]) {
    let left = 3
    served.sendStream({ next: () => (left-- > 0 ? ['x'.repeat(50_000)] : last()), cancel: assert.fail })
    served.send(['after'])
  }
  assert.deepEqual(await read(), [150_000, 5, 1011])
})

test('a fragmented message is charged the overhead of each fragment', async (t) => {
  const small = createWebSocketServer({ messageBytesMax: 200_000, budget: budgetOf(2_000) })
  const own = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1 }, (request) =>
    small.accept(request, () => {}),
  )
  t.after(() => own.close({ graceMs: 0 }))
  const slow = await openExchange(own.port, { headers: UPGRADE })
  let isCut = false
  void slow
    .read()
    .catch(() => {})
    .then(() => (isCut = true))
  slow.send(Uint8Array.of(0x82, 0xfe, 4, 0, 0, 0, 0, 0)) // binary, 1,024 bytes
  for (let sent = 0; sent < 1_000 && !isCut; sent++, await sleep(2)) slow.send(Uint8Array.of(0))
  assert.ok(isCut)
})

test('pings between the fragments of a message do not reduce its charge', async (t) => {
  const small = createWebSocketServer({ messageBytesMax: 200_000, budget: budgetOf(4_000) })
  const own = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1 }, (request) =>
    small.accept(request, (connection) => connection.onMessage(() => connection.send(['whole']))),
  )
  t.after(() => own.close({ graceMs: 0 }))
  const client = await openExchange(own.port, { headers: UPGRADE })
  const part = (first: number) => [first, 0xfe, 8, 0, 0, 0, 0, 0, ...new Uint8Array(2_048)]
  client.send(Uint8Array.from([...part(0x02), ...Array(12).fill([0x89, 0x80, 0, 0, 0, 0]).flat()]))
  assert.equal((await client.read())?.[0], 0x8a)
  client.send(Uint8Array.from(part(0x80)))
  assert.equal(closeCodeOf(await client.read()), 1008)
})

test('accept selects WebSocket among several offered protocols', async () => {
  const headers = {
    connection: 'keep-alive, Upgrade',
    upgrade: 'h2c, WebSocket',
    'sec-websocket-protocol': 'a, b',
    'sec-websocket-version': '13',
    'sec-websocket-key': 'dGhlIHNhbXBsZSBub25jZQ==',
  }
  const exchange = await openExchange(listener.port, { headers })
  assert.equal(exchange.headers['sec-websocket-accept'], 's3pPLMBiTxaQ9kYGzzhZRbK+xOo=') // RFC 6455 §1.3
  exchange.send(Uint8Array.of(0x81, 0x82, 0, 0, 0, 0, 104, 105)) // a masked text: "hi"
  assert.deepEqual(Buffer.from((await exchange.read()) ?? []).toString('latin1'), '\x81\x07echo hi')
  exchange.disconnect()
})

test('only the last of several simultaneous pings gets a pong', async () => {
  const exchange = await openExchange(listener.port, { headers: UPGRADE })
  for (const payloads of [[1, 2, 3], [4]]) {
    exchange.send(Uint8Array.from(payloads.flatMap((payload) => [0x89, 0x81, 0, 0, 0, 0, payload])))
    assert.deepEqual([...((await exchange.read()) ?? [])], [0x8a, 1, payloads.at(-1)])
  }
  exchange.disconnect()
})

test('accept rejects a non-WebSocket request and names the supported version', async () => {
  const statuses = await Promise.all(
    [{}, { connection: 'upgrade', upgrade: 'websocket', 'sec-websocket-version': '13' }].map(
      async (headers) => (await openExchange(listener.port, { headers })).status,
    ),
  )
  assert.deepEqual(statuses, [426, 400])
})

test('a draining listener closes clients with Going Away', async () => {
  const own = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1 }, (request) =>
    server.accept(request, (connection) => connection.onMessage(() => {})),
  )
  const connection = await client.connect(`ws://127.0.0.1:${own.port}`, limits)
  connection.onMessage(() => {})
  const lost = Promise.withResolvers<unknown>()
  connection.onLost(lost.resolve)
  await own.close({ graceMs: 10_000 })
  assert.match(String(await lost.promise), /1001/)
})

test('an owner with a drain handler closes the connection when it is ready', async () => {
  const own = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1 }, (request) =>
    server.accept(request, (connection) => {
      connection.onMessage(() => {})
      connection.onDraining(() => {
        connection.send(['final message'])
        connection.close(1001, 'this server stops')
      })
    }),
  )
  const connection = await client.connect(`ws://127.0.0.1:${own.port}`, limits)
  const texts: string[] = []
  connection.onMessage((text) => texts.push(text))
  const lost = Promise.withResolvers<unknown>()
  connection.onLost(lost.resolve)
  await own.close({ graceMs: 10_000 })
  assert.match(String(await lost.promise), /1001/)
  assert.deepEqual(texts, ['final message'])
})

test('clients that go idle together are pinged one at a time, and disconnected if they stay silent', (t) => {
  t.mock.timers.enable({ apis: ['Date', 'setInterval', 'setTimeout'] })
  let nowMs = 0
  t.mock.method(performance, 'now', () => nowMs)
  const own = createWebSocketServer({ messageBytesMax: 1 })
  const seen: string[] = []
  /** Records an event. Each call takes longer than one time slice of the sweep. */
  const see = (event: string): boolean => {
    seen.push(event)
    nowMs++
    return true
  }
  const socket: UpgradedSocket = {
    remote: '192.0.2.1',
    unreadBytes: () => 0,
    pause() {},
    resume() {},
    end() {},
    write: ([head]) => see(head?.[0] === 0x89 ? 'ping' : 'another frame'),
    cut: () => see('cut'),
  }
  for (let i = 0; i < 3; i++) {
    const accepted = own.accept(
      { method: 'GET', target: '/', remote: socket.remote, headers: UPGRADE },
      () => {},
    )
    assert.ok('upgrade' in accepted)
    accepted.upgrade(socket)
  }
  const seenIn = (ms: number): string[] => {
    t.mock.timers.tick(ms)
    return seen.splice(0)
  }
  t.mock.timers.tick(6) // a sweep starts every second
  for (const event of ['ping', 'cut']) {
    nowMs += webSocketLimits.webSocketIdleTimeoutMs.value
    assert.deepEqual([994, 2, 2, 2].map(seenIn), [[event], [event], [event], []])
  }
})
