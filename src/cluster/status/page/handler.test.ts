import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import type { HttpRequest } from '#base/io/net/http.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { dashboardLimits } from '#cluster/status/limits.ts'
import { createPageHandler } from './handler.ts'
import { createLogin, type Login } from './login.ts'
import type { DevControl, DevCommand } from './dev-commands.ts'
import { createDocumentStream, UPDATE_INTERVAL_MS } from './stream.ts'

const HOST = '127.0.0.1:8700'

function pageOf(dev?: DevControl, login?: Login) {
  const clock = createVirtualClock()
  let version = 0
  const document = () => ({ version }) as unknown as ClusterStatus
  const stream = createDocumentStream(document, clock)
  const files = new Map([['/', { type: 'text/html', body: utf8('<html>') }]])
  const handle = createPageHandler({ files, document, stream, dev: () => dev, login })
  return {
    clock,
    stream,
    change(): void {
      version++
      stream.changed()
    },
    request: (request: Partial<HttpRequest>) =>
      handle({
        method: 'GET',
        target: '/',
        headers: { host: HOST },
        body: utf8(''),
        remote: '127.0.0.1',
        signal: new AbortController().signal,
        ...request,
      }),
  }
}

const next = async (stream: ByteStream): Promise<string | undefined> => {
  const parts = await stream.next()
  return parts === undefined ? undefined : fromUtf8(joinParts(parts))
}

test('/stream sends the document immediately and coalesces rapid changes', async () => {
  const page = pageOf()
  const body = (await page.request({ target: '/stream' })).body as ByteStream
  const first = next(body)
  await page.clock.advance(0)
  assert.equal(await first, 'data: {"version":0}\n\n')
  for (let i = 0; i < 5; i++) page.change()
  const second = next(body)
  await page.clock.advance(UPDATE_INTERVAL_MS - 1)
  page.change()
  await page.clock.advance(1)
  assert.equal(await second, 'data: {"version":6}\n\n')
})

test('/stream ends when the dashboard closes, and stops counting a page that disconnects', async () => {
  const page = pageOf()
  const one = page.stream.open() as ByteStream
  const two = page.stream.open() as ByteStream
  await page.clock.advance(0)
  await Promise.all([next(one), next(two)])
  one.cancel()
  assert.equal(page.stream.isWatched(), true)
  const last = next(two)
  page.stream.close()
  assert.equal(await last, undefined)
  two.cancel()
  assert.equal(page.stream.isWatched(), false)
})

test('/stream rejects connections beyond the limit', async () => {
  const page = pageOf()
  for (let i = 0; i < dashboardLimits.browsersMax.value; i++) assert.ok(page.stream.open())
  assert.equal((await page.request({ target: '/stream' })).status, 503)
})

const KILL = '{"kind":"stop","id":"r2"}'
const OWN = { host: HOST, origin: `http://${HOST}`, 'content-type': 'application/json' }

test('/commands is not available outside of a dev cluster', async () => {
  const command = { method: 'POST', target: '/commands', headers: OWN, body: utf8(KILL) }
  assert.equal((await pageOf().request(command)).status, 405)
  assert.equal((await pageOf().request({ ...command, method: 'GET' })).status, 404)
})

test('/commands executes only the available commands, and only from the dashboard’s own origin', async () => {
  const orders: DevCommand[] = []
  const page = pageOf({
    capabilities: { stoppable: ['r1', 'r2'], stopped: [], replaceBlocks: 0, request: 'curl' },
    execute: async (command) => void orders.push(command),
  })
  const send = async (headers: HttpRequest['headers'], body: string): Promise<number> =>
    (await page.request({ method: 'POST', target: '/commands', headers, body: utf8(body) })).status
  assert.equal(await send({ ...OWN, origin: 'http://evil.example' }, KILL), 403)
  assert.equal(await send({ ...OWN, 'content-type': 'text/plain' }, KILL), 403)
  assert.equal(await send({ host: HOST, 'content-type': 'application/json' }, KILL), 403)
  assert.equal(await send(OWN, '{"kind":"stop","id":"gateway"}'), 400)
  assert.equal(await send(OWN, '{"kind":"replaceBlocks"}'), 400)
  assert.equal(await send(OWN, 'null'), 400)
  assert.deepEqual(orders, [])
  assert.equal(await send(OWN, KILL), 204)
  assert.deepEqual(orders, [{ kind: 'stop', id: 'r2' }])
})

const TOKEN = 'a token of 20 letters'

test('with a token, the handler accepts a bearer header or a login cookie and rejects all other requests', async () => {
  const page = pageOf(undefined, createLogin(TOKEN))
  const host = 'drover.example:8700'
  const read = async (headers: HttpRequest['headers'], target = '/status.json'): Promise<number> =>
    (await page.request({ target, headers: { host, ...headers } })).status
  const type = (token: string, body = utf8(`token=${encodeURIComponent(token)}`)) =>
    page.request({ method: 'POST', target: '/login', headers: { host }, body })
  assert.deepEqual([await read({}), await read({}, '/'), await read({}, '/stream')], [401, 401, 401])
  assert.equal(await read({ authorization: `Bearer ${TOKEN}` }), 200)
  assert.equal(await read({ authorization: 'Bearer wrong' }), 401)
  assert.equal((await type('wrong')).status, 401)
  assert.equal((await type('%')).status, 401)
  assert.equal((await type('', Uint8Array.of(0xff))).status, 401)
  const { status, headers } = await type(TOKEN)
  assert.deepEqual([status, headers['location']], [303, '/'])
  assert.match(headers['set-cookie'] ?? '', /; HttpOnly; Secure; SameSite=Strict$/)
  const [cookie = ''] = (headers['set-cookie'] ?? '').split(';')
  assert.ok(!cookie.includes(TOKEN))
  assert.equal(await read({ cookie: `other=1; ${cookie}` }), 200)
  assert.equal(await read({ cookie: `${cookie}0` }), 401)
})
