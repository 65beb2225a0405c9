import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'
import { markCached } from '#base/lib/cached-bytes.ts'
import { createHttpServer } from '#base/io/node/http/server.ts'
import { compressResponses } from '#base/io/net/content-coding.ts'
import type { HttpListener, HttpResponse } from '#base/io/net/http.ts'
import { connectRaw } from '#base/io/testing/raw-http.ts'
import { createContentCoder } from './content-coder.ts'

const BYTES_MIN = 1_000
const WHOLE_MAX = 2
const LONG = JSON.stringify(Array.from({ length: 30_000 }, (_, i) => ({ number: i, name: 'é' })))
const JSON_TYPE = { 'content-type': 'application/json' }

/** Responses by request target. */
let responses: Record<string, () => HttpResponse | Promise<HttpResponse>> = {}
let listener: HttpListener
const broken: unknown[] = []

before(async () => {
  const compressing = {
    coder: createContentCoder(),
    bytesMin: BYTES_MIN,
    concurrencyMax: WHOLE_MAX,
    queuedBytesMax: LONG.length,
    callerKeyOf: () => undefined,
  }
  listener = await createHttpServer().listen(
    { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000, onBroken: (cause) => broken.push(cause) },
    compressResponses(({ target }) => responses[target.slice(1)]?.() ?? assert.fail(target), compressing),
  )
})
after(() => listener.close({ graceMs: 0 }))

async function get(target: string, accepts = 'gzip', method = 'GET') {
  const client = connectRaw(listener.port, { bodiless: method === 'HEAD' })
  client.send(
    `${method} /${target} HTTP/1.1\r\nHost: x\r\nAccept-Encoding: ${accepts}\r\nConnection: close\r\n\r\n`,
  )
  const [response] = await client.ended()
  assert.ok(response, 'an answer')
  return { ...response, bytes: Buffer.from(response.body, 'latin1') }
}

function streamOf(pieces: readonly (ByteParts | Error)[], more: Partial<ByteStream> = {}): ByteStream {
  const left = [...pieces]
  return {
    async next() {
      const next = left.shift()
      if (next instanceof Error) throw next
      return next
    },
    cancel: () => {},
    ...more,
  }
}

test('a large response is compressed with an accepted coding and has a Content-Length', async () => {
  let taken = 0
  responses = {
    text: () => ({ status: 200, headers: JSON_TYPE, body: LONG }),
    parts: () => ({
      status: 200,
      headers: JSON_TYPE,
      taken: () => taken++,
      body: [LONG.slice(0, 5), Buffer.from(LONG.slice(5))],
    }),
  }
  for (const target of ['text', 'parts'])
    for (const [accepts, coding, expand] of [
      ['gzip, deflate', 'gzip', gunzipSync],
      ['gzip, zstd', 'zstd', zstdDecompressSync],
      ['gzip;q=1.0, zstd;q=0.1', 'gzip', gunzipSync],
      ['br, gzip ; Q=0.5, zstd;q=0.501, identity;q=0.2', 'zstd', zstdDecompressSync],
      ['identity, gzip', 'gzip', gunzipSync],
      ['zstd;q=0, GZIP', 'gzip', gunzipSync],
    ] as const) {
      const { headers, bytes } = await get(target, accepts)
      assert.deepEqual([headers['content-encoding'], headers['vary']], [coding, 'Accept-Encoding'], accepts)
      assert.equal(headers['content-length'], String(bytes.length))
      assert.equal(expand(bytes).toString(), LONG)
    }
  assert.equal(taken, 6)
  for (const accepts of ['identity', 'gzip;q=0', 'gzip;q=0.000', 'br', '*', 'identity, gzip;q=0.5']) {
    const { headers, bytes } = await get('text', accepts)
    assert.deepEqual([headers['content-encoding'], headers['vary']], [undefined, 'Accept-Encoding'])
    assert.equal(bytes.toString(), LONG)
  }
})

test('sent is called for a compressed response', async () => {
  const sent = Promise.withResolvers<void>()
  responses = { text: () => ({ status: 200, headers: JSON_TYPE, body: LONG, sent: sent.resolve }) }
  assert.equal((await get('text')).headers['content-encoding'], 'gzip')
  await sent.promise
})

test('responses beyond the concurrency limit wait, and are compressed too', async () => {
  const CLIENTS = 8
  const together = Promise.withResolvers<void>()
  let requested = 0
  responses = {
    async text() {
      if (++requested === CLIENTS) together.resolve()
      await together.promise
      return { status: 200, headers: JSON_TYPE, body: LONG }
    },
  }
  const codings = Array.from({ length: CLIENTS }, (_, i) => (i % 2 === 0 ? 'gzip' : 'zstd'))
  const got = await Promise.all(codings.map((coding) => get('text', coding)))
  assert.deepEqual(
    got.map(({ headers }) => headers['content-encoding']),
    codings,
  )
})

test('a cached result is compressed once for the headers of common clients, whatever surrounds it', async () => {
  const result = Buffer.from(LONG)
  let growths = 0
  markCached(result, () => growths++)
  let id = 0
  responses = {
    batch: () => ({ status: 200, headers: JSON_TYPE, body: [`[${++id},`, result, ',', result, ']'] }),
  }

  for (const [client, accepts, coding] of [
    ['Chrome, first request', 'gzip, deflate, br, zstd', 'zstd'],
    ['Chrome', 'gzip, deflate, br, zstd', 'gzip'],
    ['curl', 'deflate, gzip, br, zstd', 'gzip'],
    ['Go, OkHttp', 'gzip', 'gzip'],
    ['fetch, requests', 'gzip, deflate', 'gzip'],
    ['axios', 'gzip, compress, deflate, br', 'gzip'],
    ['Ruby', 'gzip;q=1.0,deflate;q=0.6,identity;q=0.3', 'gzip'],
    ['an old proxy', 'x-gzip', 'gzip'],
    ['zstd alone', 'zstd', 'zstd'],
  ]) {
    const { headers, bytes } = await get('batch', accepts)
    assert.equal(headers['content-encoding'], coding, client)
    const expand = coding === 'gzip' ? gunzipSync : zstdDecompressSync
    assert.ok(expand(bytes).toString() === `[${id},${LONG},${LONG}]`, client)
  }

  const fetched = await fetch(`http://127.0.0.1:${listener.port}/batch`)
  assert.ok((await fetched.text()) === `[${id},${LONG},${LONG}]`)
  assert.equal(growths, 1)
})

test('short bodies, images, event streams and HEAD responses are not compressed', async () => {
  responses = {
    short: () => ({ status: 503, headers: JSON_TYPE, body: 'x'.repeat(BYTES_MIN - 1) }),
    image: () => ({ status: 200, headers: { 'content-type': 'image/png' }, body: 'x'.repeat(5_000) }),
    events: () => ({
      status: 200,
      headers: { 'content-type': 'text/event-stream' },
      body: streamOf([['data: x\n\n']]),
    }),
    long: () => ({ status: 200, headers: JSON_TYPE, body: LONG }),
  }
  for (const target of ['short', 'image', 'events'])
    assert.equal((await get(target)).headers['content-encoding'], undefined, target)
  const { headers, body } = await get('long', 'gzip', 'HEAD')
  assert.deepEqual([headers['content-encoding'], body], [undefined, ''])
})

test('a compressed stream is flushed when its source pauses', async () => {
  const paused = Promise.withResolvers<ByteParts>()
  let requested = 0
  responses = {
    stream: () => ({
      status: 200,
      headers: JSON_TYPE,
      body: streamOf([], {
        next: async () => [['first'], paused.promise, ['third'], undefined][requested++],
      }),
    }),
  }
  const response = await fetch(`http://127.0.0.1:${listener.port}/stream`)
  assert.equal(response.headers.get('content-encoding'), 'gzip')
  const reader = (response.body as ReadableStream<Uint8Array>).getReader()
  const read = async (): Promise<string> => Buffer.from((await reader.read()).value ?? []).toString()
  assert.equal(await read(), 'first')
  paused.resolve(['second'])
  let rest = ''
  for (let text = await read(); text !== ''; text = await read()) rest += text
  assert.equal(rest, 'secondthird')
})

test('a failed stream becomes a 500 before its first bytes and a truncated response after them', async () => {
  responses = {
    early: () => ({ status: 200, headers: JSON_TYPE, body: streamOf([new Error('early')]) }),
    late: () => ({ status: 200, headers: JSON_TYPE, body: streamOf([[LONG], new Error('late')]) }),
  }
  assert.equal((await get('early')).status, 500)
  const client = connectRaw(listener.port)
  client.send('GET /late HTTP/1.1\r\nHost: x\r\nAccept-Encoding: gzip\r\n\r\n')
  const text = await client.text()
  assert.match(text, /content-encoding: gzip/)
  assert.doesNotMatch(text, /\r\n0\r\n\r\n$/)
  assert.deepEqual(broken.map(String), ['Error: early', 'Error: late'])
})

test('a compressed stream applies backpressure and is cancelled on disconnect', async () => {
  const cancelled = Promise.withResolvers<void>()
  let made = 0
  const piece = new Uint8Array(256 * 1024)
  responses = {
    endless: () => ({
      status: 200,
      headers: JSON_TYPE,
      body: {
        next() {
          made++
          return Promise.resolve([crypto.getRandomValues(piece.subarray(0, 65_536))])
        },
        cancel: cancelled.resolve,
      },
    }),
  }
  const client = connectRaw(listener.port)
  client.socket.pause()
  client.send('GET /endless HTTP/1.1\r\nHost: x\r\nAccept-Encoding: gzip\r\n\r\n')
  let seen = -1
  while (seen !== made || made === 0) {
    seen = made
    await new Promise((resolve) => setTimeout(resolve, 300))
  }
  assert.ok(made < 400, `${made} pieces of 64 KiB for a client that takes none`)
  client.close()
  await cancelled.promise
})
