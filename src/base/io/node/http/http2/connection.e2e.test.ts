import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type ClientHttp2Session, connect, type OutgoingHttpHeaders } from 'node:http2'
import { test, type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { type HttpGate, type HttpHandler, type HttpHead, plain } from '#base/io/net/http.ts'
import type { HttpLimits } from '#base/io/node/http/limits.ts'
import { createHttpServer } from '#base/io/node/http/server.ts'
import { identityOf, makeAuthority } from '#test/support/certificates.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const BODY_BYTES_MAX = 1_000_000
const echo: HttpHandler = ({ method, target, body }) => plain(200, `${method} ${target} ${fromUtf8(body)}`)
const until = (what: string, holds: () => boolean) => waitFor(what, 30_000, () => holds() || undefined)

/**
 * Starts a server whose gate rejects `/rejected`, and `/short` once its body exceeds 10 bytes. `/wait` waits
 * before its body and after each piece, and `/wait/out` is rejected after its wait.
 */
async function open(t: TestContext, handler: HttpHandler, limits: Partial<HttpLimits> = {}) {
  const admitted = new Set<HttpHead>()
  const gate: HttpGate = {
    enter(head) {
      if (head.target === '/rejected') return plain(401, 'no')
      admitted.add(head)
      return head.target.startsWith('/wait')
        ? sleep(50, head.target === '/wait' ? 7 : plain(504, 'late'))
        : undefined
    },
    grown({ target }, bytes) {
      if (target === '/wait') return sleep(1, 7)
      return target === '/short' && bytes > 10 ? plain(503, 'grown') : undefined
    },
    left: (head) => assert.ok(admitted.delete(head)),
  }
  const options = { host: '127.0.0.1', port: 0, bodyBytesMax: BODY_BYTES_MAX, gate }
  const listener = await createHttpServer(limits).listen(options, handler)
  t.after(() => listener.close({ graceMs: 0 }))
  const session = connect(`http://127.0.0.1:${listener.port}`).on('error', () => {})
  t.after(() => session.destroy())
  await once(session, 'remoteSettings')
  return { listener, session, admitted }
}

function begin(session: ClientHttp2Session, path: string, headers: OutgoingHttpHeaders = {}) {
  const stream = session.request({ ':method': 'POST', ':path': path, ...headers }, { endStream: false })
  const status = new Promise((resolve) =>
    stream.on('error', resolve).on('response', (all) => resolve(all[':status'])),
  )
  /** Reads the status and body. */
  const read = async (): Promise<string> => {
    try {
      const code = await status
      let text = ''
      for await (const bytes of stream) text += bytes
      return `${String(code)} ${text}`
    } catch {
      return 'reset'
    }
  }
  return { stream, status, read }
}

function post(session: ClientHttp2Session, path: string, body = '', headers: OutgoingHttpHeaders = {}) {
  const { stream, read } = begin(session, path, headers)
  stream.end(body)
  return read()
}

test('HTTP/2 serves more requests than it allows at once, and each leaves the gate', async (t) => {
  const { session, admitted } = await open(t, async (request) => echo(request))
  const bodies = Array.from({ length: 600 }, (_, i) => String(i).repeat(i === 7 ? 900_000 : 1))
  const responses = await Promise.all(bodies.map((body) => post(session, '/?a', body)))
  assert.deepEqual(
    responses,
    bodies.map((body) => `200 POST /?a ${body}`),
  )
  await until('the gate is empty', () => admitted.size === 0)
})

test('an HTTP/2 request is rejected as in HTTP/1.1, and its connection stays usable', async (t) => {
  const handler: HttpHandler = (request) => {
    if (request.target === '/bug') throw new Error('a bug')
    return request.target === '/header' ? { status: 200, headers: { 'a b': 'c' }, body: '' } : echo(request)
  }
  const { session, admitted } = await open(t, handler, { requestTimeMaxMs: 3_000 })
  const long = 'x'.repeat(BODY_BYTES_MAX + 1)
  const unfinished = begin(session, '/')
  const responses = await Promise.all([
    post(session, '/rejected', long),
    post(session, '/short', 'x'.repeat(11)),
    post(session, '/', long),
    post(session, '/', long, { 'content-length': long.length }),
    post(session, '/', '', { ':method': 'BREW' }),
    post(session, '/bug'),
    post(session, '/header'),
    unfinished.status,
  ])
  assert.deepEqual(
    responses.map((text) => Number.parseInt(String(text), 10)),
    [401, 503, 413, 413, 501, 500, 500, 408],
  )
  unfinished.stream.end()
  await unfinished.read()
  const expecting = begin(session, '/', { expect: '100-continue' })
  await once(expecting.stream, 'continue')
  expecting.stream.end('a')
  assert.equal(await expecting.read(), '200 POST / a')
  await until('the gate is empty', () => admitted.size === 0)
})

test('an HTTP/2 request waits at the gate with its body unread', async (t) => {
  const { session, admitted } = await open(t, ({ body, waitedMs }) =>
    plain(200, `${body.length} after ${waitedMs}`),
  )
  const sizes = [0, 1, 300_000]
  const responses = await Promise.all(
    ['/wait', '/wait/out'].flatMap((path) => sizes.map((size) => post(session, path, 'x'.repeat(size)))),
  )
  assert.deepEqual(responses, [...sizes.map((size) => `200 ${size} after 7`), ...sizes.map(() => '504 late')])
  await until('the gate is empty', () => admitted.size === 0)
})

test("HTTP/2 streams a response at the client's pace, and a failure resets it", async (t) => {
  const pulled = new Map<string, number>()
  const cancelled: string[] = []
  const { session, admitted } = await open(t, ({ target }) => ({
    status: 200,
    headers: {},
    body: {
      next() {
        const count = (pulled.get(target) ?? 0) + 1
        pulled.set(target, count)
        if (target === `/fails/${count}`) throw new Error('lost')
        return count > 100 ? undefined : ['x'.repeat(50_000)]
      },
      cancel: () => void cancelled.push(target),
    },
  }))
  const stalled = begin(session, '/stalled')
  stalled.stream.end()
  assert.equal((await post(session, '/whole')).length, 5_000_004)
  assert.ok((pulled.get('/stalled') ?? 0) < 10)
  assert.equal(await post(session, '/fails/1'), '500 internal error')
  assert.equal(await post(session, '/fails/3'), 'reset')
  stalled.stream.destroy()
  await until('the gate is empty', () => admitted.size === 0)
  assert.deepEqual(cancelled, ['/stalled'])
})

test('a reset stream or a lost connection aborts the signal of its HTTP/2 request', async (t) => {
  const signals: AbortSignal[] = []
  const { session, admitted } = await open(t, async ({ signal }) => {
    signals.push(signal)
    await once(signal, 'abort')
    return plain(200, 'late')
  })
  const [first] = [0, 1].map(() => begin(session, '/').stream.end())
  await until('both are handled', () => signals.length === 2)
  first?.close(8)
  await until('one is aborted', () => signals[0]?.aborted === true)
  assert.deepEqual([signals[1]?.aborted, admitted.size], [false, 1])
  session.destroy()
  await until('both are aborted', () => signals[1]?.aborted === true && admitted.size === 0)
})

test('a caller at the limit of streams may replace those that it has just reset', async (t) => {
  const { session, admitted } = await open(t, echo, { streamsMax: 20 })
  assert.equal(session.remoteSettings.maxConcurrentStreams, 20)
  const cancelled = Array.from({ length: 20 }, () => begin(session, '/'))
  await until('all streams are open', () => admitted.size === 20)

  for (const { stream } of cancelled) stream.destroy()
  const responses = await Promise.all(cancelled.map(() => post(session, '/', 'next')))
  assert.deepEqual(new Set(responses), new Set(['200 POST / next']))
})

test('at a memory limit, only the HTTP/2 stream that holds the most is ended', async (t) => {
  const limits = { heldBytesMax: 600_000, unreadBytesMax: 3_000_000 }
  const { session } = await open(t, ({ target }) => plain(200, 'x'.repeat(Number(target.slice(1)))), limits)
  const small = begin(session, '/1')
  const large = begin(session, '/1')
  small.stream.write('x')
  large.stream.write('x'.repeat(700_000))
  assert.equal(await large.status, 503)
  small.stream.end()
  assert.equal(await small.read(), '200 x')
  const unread = begin(session, '/2500000')
  unread.stream.end()
  await unread.status
  assert.equal((await post(session, '/1000000')).length, 1_000_004)
  assert.equal(await unread.read(), 'reset')
})

test('a draining listener sends GOAWAY and completes the open HTTP/2 requests', async (t) => {
  const release = Promise.withResolvers<void>()
  const { listener, session, admitted } = await open(t, (request) =>
    release.promise.then(() => echo(request)),
  )
  const response = post(session, '/', 'a')
  await until('it is admitted', () => admitted.size === 1)
  const closed = listener.close({ graceMs: 600_000 })
  await once(session, 'goaway')
  release.resolve()
  assert.equal(await response, '200 POST / a')
  await closed
})

test('an HTTP/2 connection is closed when it is idle, but not while a request is handled', async (t) => {
  const slow: HttpHandler = (request) => new Promise((later) => setTimeout(() => later(echo(request)), 1_500))
  const { session } = await open(t, slow, { idleTimeMaxMs: 600 })
  assert.equal(await post(session, '/'), '200 POST / ')
  await until('it is closed', () => session.destroyed)
})

test('a TLS listener offers HTTP/2 in its handshake', needs('openssl'), async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-http2-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const { cert, key, ca } = identityOf(makeAuthority(dir, 'authority').issue('server'))
  const options = { host: '127.0.0.1', port: 0, bodyBytesMax: BODY_BYTES_MAX, certificate: { cert, key } }
  const listener = await createHttpServer().listen(options, echo)
  t.after(() => listener.close({ graceMs: 0 }))
  const session = connect(`https://127.0.0.1:${listener.port}`, { ca, checkServerIdentity: () => undefined })
  t.after(() => session.destroy())
  const body = 'x'.repeat(BODY_BYTES_MAX)
  assert.equal(await post(session, '/', body), `200 POST / ${body}`)
  assert.equal(session.alpnProtocol, 'h2')
})
