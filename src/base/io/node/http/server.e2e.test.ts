import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { connect } from 'node:http2'
import { createConnection } from 'node:net'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { fromUtf8, type ByteParts } from '#base/lib/bytes.ts'
import type { HttpGate, HttpHandler, HttpListener, HttpResponse, HttpUpgrade } from '#base/io/net/http.ts'
import type { SocketOwner } from '#base/io/net/upgraded-socket.ts'
import { connectRaw, type RawConnection } from '#base/io/testing/raw-http.ts'
import { runFor } from '#base/io/testing/running-time.ts'
import { Parser } from './http1/parser.ts'
import type { HttpLimits } from './limits.ts'
import { createHttpServer } from './server.ts'

const POST = 'POST / HTTP/1.1\r\nHost: x\r\n'

async function using(
  limits: Partial<HttpLimits>,
  handler: HttpHandler<HttpResponse | HttpUpgrade>,
  run: (listener: HttpListener) => Promise<void>,
  gate?: HttpGate,
): Promise<void> {
  const listenOptions = { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000_000, ...(gate && { gate }) }
  const listener = await createHttpServer(limits).listen(listenOptions, handler)
  try {
    await run(listener)
  } finally {
    await listener.close({ graceMs: 0 })
  }
}

/** Waits long enough for one sweep of the listener. */
const sweep = (): Promise<void> => runFor(600)

const small: HttpHandler = () => ({ status: 200, headers: {}, body: 'x' })

for (const [name, limits] of Object.entries({
  unread: { unreadBytesMax: 1_000_000, stalledTimeMinMs: 3_600_000, idleTimeMaxMs: 3_600_000 },
  stalled: { stalledBytesMax: 1_000_000, stalledTimeMinMs: 100, idleTimeMaxMs: 3_600_000 },
}))
  test(`a client that does not read a large response is disconnected at the total limit of ${name} bytes`, () => {
    const left = Promise.withResolvers<void>()
    const gate: HttpGate = { enter: () => undefined, left: () => left.resolve() }
    const body = new Uint8Array(64 * 1024 * 1024)
    return using(
      limits,
      () => ({ status: 200, headers: {}, body }),
      async ({ port }) => {
        const client = connectRaw(port)
        client.socket.pause()
        client.send(`${POST}\r\n`)
        await left.promise
        client.close()
      },
      gate,
    )
  })

for (const [kind, head, bytes] of [
  ['incomplete bodies', `${POST}Content-Length: 300000\r\n\r\n`, 150_000],
  ['incomplete heads', `${POST}X: `, 15_000],
] as const)
  test(`${kind} share one memory limit: above it the largest holder is asked to retry`, () =>
    using({ heldBytesMax: 1.4 * bytes }, small, async ({ port }) => {
      const clients = [connectRaw(port), connectRaw(port)]
      for (const client of clients) client.send(head + 'x'.repeat(bytes))
      const [rejected] = await Promise.race(clients.map((client) => client.ended()))
      assert.equal(rejected?.status, 503)
      for (const client of clients) client.close()
      // The memory of the rejected connection is free again.
      const next = connectRaw(port)
      next.send(`${POST}Content-Length: 10\r\n\r\n0123456789`)
      assert.equal((await next.responses(1))[0]?.status, 200)
      next.close()
    }))

test('at the memory limit, a pending request still gets its response, with Connection: close', async () => {
  const release = Promise.withResolvers<void>()
  const reached = Promise.withResolvers<void>()
  const handler: HttpHandler = async () => {
    reached.resolve()
    await release.promise
    return { status: 200, headers: {}, body: 'x' }
  }
  await using({ heldBytesMax: 10_000 }, handler, async ({ port }) => {
    const client = connectRaw(port)
    client.send(`${POST}\r\n`)
    await reached.promise
    client.send(`${POST}\r\n`.repeat(1_000))
    await sweep()
    release.resolve()
    const responses = await client.ended()
    assert.deepEqual(
      responses.map(({ status, headers }) => [status, headers['connection']]),
      [[200, 'close']],
    )
  })
})

test('a request that the gate rejects leaves the connection open only if its body has arrived', () =>
  using(
    {},
    small,
    async ({ port }) => {
      const client = connectRaw(port)
      client.send(`${POST}Content-Length: 2\r\n\r\nhi${POST}Content-Length: 2\r\n\r\nh`)
      assert.deepEqual(
        (await client.ended()).map(({ status, headers }) => `${status} ${headers['connection']}`),
        ['429 keep-alive', '429 close'],
      )
    },
    { enter: () => ({ status: 429, headers: {}, body: '' }), left: () => assert.fail() },
  ))

test('node:http gets one pipelined request at a time, and a new parser after an offer to upgrade or a long head', (t) => {
  const parsers: unknown[] = []
  const onRequest = (message: unknown): void => void parsers.push((message as { socket: unknown }).socket)
  subscribe('http.server.request.start', onRequest)
  t.after(() => unsubscribe('http.server.request.start', onRequest))
  return using(
    {},
    () => ({ status: 200, headers: {}, body: `${parsers.length} by ${new Set(parsers).size}` }),
    async ({ port }) => {
      const client = connectRaw(port)
      client.send(`${POST}\r\n${POST}Connection: upgrade\r\nUpgrade: h2c\r\n\r\n${POST}\r\n`)
      client.send(`${POST}X: ${'a'.repeat(5_000)}\r\n\r\n${POST}\r\n`)
      assert.deepEqual(
        (await client.responses(5)).map(({ body }) => body),
        ['1 by 1', '2 by 1', '3 by 2', '4 by 2', '5 by 3'],
      )
      client.close()
    },
  )
})

test('node:http gets a head only once it is complete, even if it is longer than the read-ahead', (t) => {
  const parse = t.mock.method(Parser.prototype, 'parse')
  return using(
    { pipelinedBytesMax: 100 },
    ({ headers }) => ({ status: 200, headers: {}, body: `${headers['x']}` }),
    async ({ port }) => {
      const client = connectRaw(port)
      const pieces = Array.from({ length: 20 }, (_, i) => `${i}`.repeat(30))
      for (const piece of [`${POST}X: `, ...pieces, '\r\n\r', '\n'])
        await runFor(2).then(() => client.send(piece))
      assert.equal((await client.responses(1))[0]?.body, pieces.join(''))
      assert.equal(parse.mock.callCount(), 1)
      client.close()
    },
  )
})

test('a chunked body arrives intact, and an offer to upgrade is then ignored', () =>
  using(
    {},
    ({ headers, body }) => ({ status: 200, headers: { offer: headers['upgrade'] ?? 'none' }, body }),
    async ({ port }) => {
      const client = connectRaw(port)
      const offer = `${POST}Connection: upgrade\r\nUpgrade: h2c\r\nTransfer-Encoding: chunked\r\n\r\n`
      // The end of the body falls on each side of the end of a slice.
      const bodies = [900_000, ...Array.from({ length: 12 }, (_, i) => 1_008 + i)].map((length) =>
        'x'.repeat(length),
      )
      for (const body of bodies) client.send(`${offer}${body.length.toString(16)}\r\n${body}\r\n0\r\n\r\n`)
      assert.deepEqual(
        (await client.responses(bodies.length)).map(({ headers, body }) => [headers['offer'], body.length]),
        bodies.map(({ length }) => ['none', length]),
      )
      client.close()
    },
  ))

test('an invalid header in a response without a body becomes a complete 500', () =>
  using(
    {},
    ({ headers }) =>
      headers['upgrade'] === undefined
        ? { status: 204, headers: { x: '\n' }, body: '' }
        : { status: 101, headers: { x: '\n' }, protocol: 'x', upgrade: () => assert.fail() },
    async ({ port }) => {
      for (const offer of ['', 'Upgrade: x\r\n']) {
        const client = connectRaw(port)
        client.send(`${POST}Connection: close, upgrade\r\n${offer}\r\n`)
        assert.match(await client.text(), /^HTTP.1.1 500 [^]*\r\n\r\ninternal error$/)
      }
    },
  ))

test('a response that began before the shutdown leaves its connection open for the idle grace', async () => {
  const listener = await createHttpServer().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 0 }, () => ({
    status: 200,
    headers: {},
    body: 'x',
    taken: () => void (closed ??= listener.close({ graceMs: 60_000, idleGraceMs: 60_000 })),
  }))
  let closed: Promise<void> | undefined
  const client = connectRaw(listener.port)
  client.send(`${POST}\r\n`.repeat(2))
  const responses = await client.ended()
  client.close()
  await closed
  assert.deepEqual(
    responses.map(({ headers }) => headers['connection']),
    ['keep-alive', 'close'],
  )
})

test('input that is discarded before the last response counts towards the budget', () =>
  using(
    { heldBytesMax: 10_000, droppedBytesMax: 100_000 },
    () => new Promise(() => {}),
    async ({ port }) => {
      const client = connectRaw(port)
      client.send(`${POST}\r\n${'x'.repeat(32_000_000)}`)
      await sweep()
      assert.ok(client.socket.writableLength > 0, 'the client is held back')
      client.close()
    },
  ))

test('pipelined bodies stay intact, however the reads fall', () =>
  using(
    {},
    async ({ body }) => {
      await runFor(2)
      return { status: 200, headers: {}, body }
    },
    async ({ port }) => {
      const bodies = [60_000, 0, 20_000, 3, 200_000].map((length, i) => `${i}`.repeat(length))
      const all = bodies.map((body) => `${POST}Content-Length: ${body.length}\r\n\r\n${body}`).join('')
      for (const length of [5_000, 20_000, all.length]) {
        const client = connectRaw(port)
        for (let at = 0; at < all.length; at += length, await runFor(1))
          client.send(all.slice(at, at + length))
        assert.deepEqual(
          (await client.responses(bodies.length)).map(({ body }) => body),
          bodies,
        )
        client.close()
      }
    },
  ))

test('a connection without a request is closed without a response', () =>
  using({ idleTimeMaxMs: 200 }, small, async ({ port }) => {
    const client = connectRaw(port)
    client.send(`${POST}\r\n`)
    assert.equal((await client.ended()).length, 1)
  }))

test('a client that holds all connections loses its longest-idle one to a new client', () =>
  using({ connectionsMax: 4 }, small, async ({ port }) => {
    const greedy: RawConnection[] = []
    for (let i = 0; i < 4; i++) {
      const client = connectRaw(port)
      client.send(`${POST}\r\n`)
      await client.responses(1)
      greedy.push(client)
      await sweep()
    }
    greedy[0]?.send(`${POST}\r\n`)
    await greedy[0]?.responses(2)
    const other = connectRaw(port, { from: '127.0.0.2' })
    other.send(`${POST}\r\n`)
    assert.equal((await other.responses(1))[0]?.status, 200)
    await greedy[1]?.ended()
    // A new connection of the greedy client evicts one of its own, never one of the other client.
    const next = connectRaw(port)
    next.send(`${POST}\r\n`)
    await next.responses(1)
    await greedy[2]?.ended()
    for (const client of [greedy[0], greedy[3], other]) {
      client?.send(`${POST}Connection: close\r\n\r\n`)
      assert.equal((await client?.ended())?.at(-1)?.status, 200)
    }
    next.close()
  }))

test('connections without a request evict each other, never one that has sent a request', () =>
  using({ newConnectionsMax: 2, headTimeMaxMs: 600_000 }, small, async ({ port }) => {
    const user = connectRaw(port)
    user.send(`${POST}\r\n`)
    await user.responses(1)
    const silent = Array.from({ length: 3 }, () => connectRaw(port))
    await Promise.race(silent.map((one) => one.ended()))
    user.send(`${POST}\r\n`)
    assert.equal((await user.responses(2)).length, 2)
    for (const one of [user, ...silent]) one.close()
  }))

test('a silent client is throttled until a request arrives from its address, even on a short connection', () =>
  using(
    {
      newConnectionsMax: 40,
      silentConnectionsMax: 2,
      silentOpeningsMax: 1,
      silentTimeMinMs: 750,
      headTimeMaxMs: 600_000,
    },
    small,
    async ({ port }) => {
      const opened = (length: number) => Array.from({ length }, () => connectRaw(port))
      const clients = opened(20)
      for (let i = 0; i < 3; i++) await sweep()
      clients.push(...opened(8))
      await Promise.race(clients.map((one) => one.ended()))
      for (let i = 0; i < 2; i++) await sweep()
      for (let i = 0; i < 8; i++) {
        const user = connectRaw(port)
        user.send(`${POST}Connection: close\r\n\r\n`)
        assert.equal((await user.responses(1))[0]?.status, 200)
        await user.ended()
        user.close()
        await new Promise((resolve) => setTimeout(resolve, 10))
      }
      for (const one of clients) one.close()
    },
  ))

test('a client that trickles its heads byte by byte is throttled like a silent one', () =>
  using(
    { newConnectionsMax: 2, silentConnectionsMax: 1, silentOpeningsMax: 0, silentTimeMinMs: 750 },
    small,
    async ({ port }) => {
      const loris = connectRaw(port)
      loris.send('POST / HTTP/1.1\r\nX-Slow: ')
      const drip = setInterval(() => loris.send('x'), 20)
      for (let i = 0; i < 3; i++) await sweep()
      const next = connectRaw(port)
      next.send(`${POST}Connection: close\r\n\r\n`)
      const responses = await next.ended()
      clearInterval(drip)
      for (const one of [loris, next]) one.close()
      assert.deepEqual(responses, [])
    },
  ))

test('a read on an upgraded connection keeps no other bytes alive', async () => {
  const received = Promise.withResolvers<Uint8Array>()
  const owner: SocketOwner = { onBytes: received.resolve, onWritable() {}, onDraining() {}, onClosed() {} }
  const upgrade = () => ({ status: 101, headers: {}, protocol: 'x', upgrade: () => owner }) as const
  await using({}, upgrade, async ({ port }) => {
    const client = connectRaw(port)
    client.send('GET / HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n')
    await once(client.socket, 'data')
    client.send('abc')
    assert.equal((await received.promise).buffer.byteLength, 3)
    client.close()
  })
})

test('a connection flood from one client does not lock out others', () =>
  using({ connectionsMax: 50 }, small, async ({ port }) => {
    const flood = Array.from({ length: 400 }, () => connectRaw(port))
    for (let i = 0; i < 20; i++) {
      const other = connectRaw(port, { from: '127.0.0.2' })
      other.send(`${POST}Connection: close\r\n\r\n`)
      assert.equal((await other.ended())[0]?.status, 200)
      flood.push(...Array.from({ length: 20 }, () => connectRaw(port)))
    }
    for (const client of flood) client.close()
  }))

test('a connection with a request in progress is not evicted for a new one', async () => {
  const reached = Promise.withResolvers<void>()
  const release = Promise.withResolvers<void>()
  const handler: HttpHandler = async () => {
    reached.resolve()
    await release.promise
    return { status: 200, headers: {}, body: 'x' }
  }
  await using({ connectionsMax: 1 }, handler, async ({ port }) => {
    const first = connectRaw(port)
    first.send(`${POST}\r\n`)
    await reached.promise
    assert.deepEqual(await connectRaw(port).ended(), [])
    release.resolve()
    assert.equal((await first.responses(1))[0]?.status, 200)
    first.close()
  })
})

test('read-ahead for a pipelining client stays within the limit', async () => {
  const reached = Promise.withResolvers<void>()
  const release = Promise.withResolvers<void>()
  const handler: HttpHandler = async ({ target }) => {
    reached.resolve()
    if (target === '/') await release.promise
    return { status: 200, headers: {}, body: 'x' }
  }
  await using({ pipelinedBytesMax: 1_000 }, handler, async ({ port }) => {
    const client = connectRaw(port)
    // 20 MB: more than the buffers of two sockets hold.
    client.send(`${POST}X-Padding: ${'x'.repeat(10_000)}\r\n\r\n`.repeat(2_000))
    await reached.promise
    // Serve another client a hundred times. A server that kept reading would have read everything by then.
    const other = connectRaw(port)
    for (let i = 1; i <= 100; i++) {
      other.send(`GET /other HTTP/1.1\r\nHost: x\r\n\r\n`)
      await other.responses(i)
    }
    other.close()
    assert.ok(client.socket.writableLength > 0, 'the client is held back')
    release.resolve()
    assert.equal((await client.responses(2_000)).length, 2_000)
    client.close()
  })
})

test('a connection that waits for its response buffers at most two reads', async () => {
  const reached = Promise.withResolvers<void>()
  const release = Promise.withResolvers<void>()
  const CONNECTIONS = 40
  let inside = 0
  const handler: HttpHandler = async () => {
    if (++inside === CONNECTIONS) reached.resolve()
    await release.promise
    return { status: 200, headers: {}, body: 'x' }
  }
  await using({}, handler, async ({ port }) => {
    const request = `${POST}Content-Length: 100\r\n\r\n${'x'.repeat(100)}`
    const flood = Buffer.from(request.repeat(10_000))
    const before = buffersBytes()
    const clients = Array.from({ length: CONNECTIONS }, () => connectRaw(port))
    for (const client of clients) client.send(flood)
    await reached.promise
    await sweep()
    const held = (buffersBytes() - before) / CONNECTIONS
    assert.ok(held <= 2 * 65_536 + 4_096, `${held} bytes a connection`)
    for (const client of clients) client.close()
    release.resolve()
  })
})

test('requests pipelined behind a streamed response wait until it ends', () =>
  using({}, streaming, async ({ port }) => {
    const client = connectRaw(port)
    client.send(
      'GET /stream HTTP/1.1\r\nHost: x\r\n\r\nGET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n',
    )
    const text = await client.text()
    assert.match(
      text,
      /transfer-encoding: chunked\r\n\r\n3\r\none\r\n3\r\ntwo\r\n0\r\n\r\nHTTP.1.1 200 OK\r\n[^]*\r\n\r\nx$/i,
    )
  }))

test('an HTTP/1.0 stream ends with a close on success and a reset on failure', () =>
  using({}, streaming, async ({ port }) => {
    const whole = connectRaw(port)
    whole.send('GET /stream HTTP/1.0\r\nConnection: keep-alive\r\n\r\n')
    const text = await whole.text()
    assert.match(text, /\r\n\r\nonetwo$/)
    assert.doesNotMatch(text, /transfer-encoding|keep-alive/i)
    const broken = connectRaw(port)
    const reset = Promise.withResolvers<Error>()
    broken.socket.on('error', reset.resolve)
    broken.send('GET /broken HTTP/1.0\r\n\r\n')
    assert.match(String(await reset.promise), /ECONNRESET/)
  }))

test('a client that does not read a stream is disconnected after the idle timeout', async () => {
  const cancelled = Promise.withResolvers<void>()
  const body: ByteStream = { next: () => [new Uint8Array(1_000_000)], cancel: cancelled.resolve }
  await using(
    { idleTimeMaxMs: 200 },
    () => ({ status: 200, headers: {}, body }),
    async ({ port }) => {
      const client = connectRaw(port)
      client.socket.pause()
      client.send(`${POST}\r\n`)
      await cancelled.promise
      client.close()
    },
  )
})

test('the idle timeout does not apply to a slow stream or the owner of an upgraded connection', () => {
  const parts = [new Uint8Array(100_000), new Uint8Array(1)].values()
  const next = async (): Promise<ByteParts | undefined> => {
    const { value } = parts.next()
    if (value?.length === 1) await sweep().then(sweep)
    return value && [value]
  }
  const owner: SocketOwner = { onBytes() {}, onWritable() {}, onDraining() {}, onClosed() {} }
  const handler: HttpHandler<HttpResponse | HttpUpgrade> = ({ target }) =>
    target === '/stream'
      ? { status: 200, headers: {}, body: { next, cancel() {} } }
      : {
          status: 101,
          headers: {},
          protocol: 'late',
          upgrade(socket) {
            void sweep()
              .then(sweep)
              .then(() => socket.write(['late']))
              .then(socket.end)
            return owner
          },
        }
  return using({ idleTimeMaxMs: 100 }, handler, async ({ port }) => {
    const clients = [connectRaw(port), connectRaw(port)]
    clients[0]?.send('GET /stream HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n')
    clients[1]?.send('GET / HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: late\r\n\r\n')
    const [streamed, upgraded] = await Promise.all(clients.map((client) => client.text()))
    assert.match(String(streamed), /\r\n0\r\n\r\n$/)
    assert.match(String(upgraded), /late$/)
  })
})

test('an upgraded connection receives early bytes, counts for its client, and has left the gate', async () => {
  const received: string[] = []
  const left = Promise.withResolvers<void>()
  const gate: HttpGate = { enter: () => undefined, left: () => left.resolve() }
  const closed = Promise.withResolvers<void>()
  const handler: HttpHandler<HttpUpgrade> = () => ({
    status: 101,
    headers: {},
    protocol: 'echo',
    upgrade: (socket) => ({
      onBytes(bytes) {
        received.push(fromUtf8(bytes))
        socket.write([bytes])
      },
      onWritable() {},
      onDraining() {},
      onClosed: closed.resolve,
    }),
  })
  await using(
    { connectionsMax: 1 },
    handler,
    async ({ port }) => {
      const client = connectRaw(port)
      client.send(`${POST}Connection: upgrade\r\nUpgrade: echo\r\n\r\nearly`)
      await left.promise
      while (received.length === 0) await sweep()
      assert.deepEqual(received, ['early'])
      const other = connectRaw(port, { from: '127.0.0.2' })
      await closed.promise
      assert.match(
        await client.text(),
        /^HTTP.1.1 101 Switching Protocols\r\nupgrade: echo\r\n[^]*\r\n\r\nearly$/,
      )
      other.close()
    },
    gate,
  )
})

/** Streams two parts, or one part and then an error. */
const streaming: HttpHandler = ({ target }) => {
  if (target === '/') return { status: 200, headers: {}, body: 'x' }
  const parts = ['one', 'two'].values()
  const next = async (): Promise<ByteParts | undefined> => {
    const { value } = parts.next()
    if (value === 'two' && target === '/broken') throw new Error('disk failure')
    return value === undefined ? undefined : [value]
  }
  return { status: 200, headers: {}, body: { next, cancel() {} } }
}

/** Returns the memory of all buffers that are still reachable. */
function buffersBytes(): number {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  // V8 frees the bytes in another thread, and waits for that at its next collection.
  collect()
  collect()
  return process.memoryUsage().arrayBuffers
}

test('a half-closed connection gets its responses, whatever their form and however late', () => {
  const bodies: Record<string, () => HttpResponse['body']> = {
    '/small': () => 'x',
    '/large': () => 'x'.repeat(100_000),
    '/streamed': () => {
      const pieces = [['x'], ['x']]
      return { next: async () => pieces.pop(), cancel() {} }
    },
  }
  const handler: HttpHandler = async ({ target }) => {
    await (target === '/large' ? sweep() : runFor(20))
    return { status: 200, headers: {}, body: bodies[target]?.() ?? '' }
  }
  const gate: HttpGate = { enter: () => runFor(20).then(() => 0), left() {} }
  const send = async (port: number, targets: readonly string[]) => {
    const requests = targets.map((target) => `GET ${target} HTTP/1.1\r\nHost: x\r\n\r\n`)
    const received = await text(createConnection(port, '127.0.0.1').end(requests.join('')))
    return received.replace(/HTTP\/1\.1 200 OK\r\n.*?\r\n\r\n/gs, '>').replace('x'.repeat(100_000), 'large')
  }
  const chunks = '>1\r\nx\r\n1\r\nx\r\n0\r\n\r\n'
  const cases = [['/small'], ['/large'], ['/streamed'], ['/streamed', '/large', '/small']]
  return using(
    {},
    handler,
    async ({ port }) =>
      assert.deepEqual(await Promise.all(cases.map((targets) => send(port, targets))), [
        '>x',
        '>large',
        chunks,
        `${chunks}>large>x`,
      ]),
    gate,
  )
})

test('the gate sees the short body of a waiting request, over HTTP/1.1 and HTTP/2', () => {
  const waits = new Map<unknown, (waitedMs: number) => void>()
  const gate: HttpGate = {
    enter: (head) => new Promise((resolve) => waits.set(head, resolve)),
    arrived: (head, body) => waits.get(head)?.(body.length),
    left() {},
  }
  return using(
    {},
    ({ body, waitedMs }) => ({ status: 200, headers: {}, body: `${fromUtf8(body)} ${waitedMs}` }),
    async ({ port }) => {
      const client = connectRaw(port)
      client.send(`${POST}Content-Length: 2\r\n\r\nhi${POST}Content-Length: 3\r\n\r\na`)
      await client.responses(1)
      client.send('bc')
      assert.deepEqual(
        (await client.responses(2)).map(({ body }) => body),
        ['hi 2', 'abc 3'],
      )
      client.close()
      const session = connect(`http://127.0.0.1:${port}`).on('error', () => {})
      assert.equal(await text(session.request({ ':method': 'POST', 'content-length': 2 }).end('hi')), 'hi 2')
      session.destroy()
    },
    gate,
  )
})
