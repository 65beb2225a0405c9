import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import test, { type TestContext } from 'node:test'
import { registry } from '#cli/commands.ts'
import { type HttpServer, plain } from '#base/io/net/http.ts'
import { OriginList } from '#base/lib/origins.ts'
import { outcomesAt } from '#test/support/web-requests.ts'
import { loadCommands } from '#cli/command.ts'
import { protectListener } from './cross-origin.ts'
import { httpServerFor } from './http.ts'

const SERVED = ['served', 'served']
const REJECTED = ['rejected', 'rejected']
const ADDRESS = { host: '127.0.0.1', port: 0, bodyBytesMax: 0 }

async function listen(
  t: TestContext,
  options: Partial<Parameters<HttpServer['listen']>[0]>,
  vhosts: string[] = [],
) {
  const listener = await httpServerFor({ vhosts }).listen({ ...ADDRESS, ...options }, () => plain(200, ''))
  t.after(() => listener.close({ graceMs: 0 }))
  return `http://127.0.0.1:${listener.port}`
}

test('a listener on loopback accepts only IP addresses, localhost and --vhosts as Host', async (t) => {
  const url = await listen(t, {}, ['RPC.example'])
  for (const host of [
    'localhost',
    'LOCALHOST:1',
    '127.0.0.1:1',
    '10.0.0.1',
    '[::1]',
    '[::1]:1',
    'rpc.example:443',
  ])
    assert.deepEqual(await outcomesAt(url, { host }), SERVED, host)
  for (const host of [
    'site.example',
    '127.0.0.1.example:1',
    'localhost.example',
    'a.rpc.example',
    '1.2.3.4.de',
  ])
    assert.deepEqual(await outcomesAt(url, { host, 'x-forwarded-host': 'localhost' }), REJECTED, host)
  assert.deepEqual(await outcomesAt(await listen(t, {}, ['*']), { host: 'site.example' }), SERVED)
})

test('each request of a connection is checked, and a health check needs no Host', async (t) => {
  const socket = connect(Number(new URL(await listen(t, {})).port), '127.0.0.1')
  const requests = ['localhost', 'a.example'].map((host) => `GET / HTTP/1.1\r\nHost: ${host}\r\n\r\n`)
  socket.write(`${requests.join('')}GET /ready HTTP/1.0\r\n\r\n`)
  assert.match(await text(socket), /^HTTP\S+ 200 .*HTTP\S+ 403 .*--vhosts.*HTTP\S+ 200 /s)
})

test('Host is checked however the loopback address is spelled, and Origin on every address', async () => {
  const loopback = ['localhost', '127.9.9.9', '127.1', '::1', '0:0:0:0:0:0:0:1', '::ffff:127.0.0.1']
  for (const host of [...loopback, '0.0.0.0', '::', '10.0.0.1', 'fd00::1']) {
    const { gate } = await protectListener({ ...ADDRESS, host }, [])
    const rejects = (headers: Record<string, string>) =>
      gate?.enter({ method: 'POST', target: '/', remote: '', headers }) !== undefined
    assert.equal(rejects({ host: 'site.example' }), loopback.includes(host), host)
    assert.ok(rejects({ host: 'site.example', origin: 'http://site.example' }), host)
  }
})

test('a listener allows only the origins that it declares', async (t) => {
  const urls = await Promise.all(
    [{}, { origins: 'same-origin' as const }, { origins: new OriginList(['app.example']) }].map((options) =>
      listen(t, options, ['*']),
    ),
  )
  const withoutCors = ['served', 'rejected']
  for (const [headers, ...expected] of [
    [{}, SERVED, SERVED, SERVED],
    [{ origin: 'https://app.example' }, REJECTED, REJECTED, ['shared', 'shared']],
    [{ origin: 'http://own.example' }, REJECTED, SERVED, REJECTED],
    [{ origin: 'https://proxy.example', 'sec-fetch-site': 'same-origin' }, REJECTED, SERVED, REJECTED],
    [{ origin: 'http://own.example:81', 'sec-fetch-site': 'same-site' }, REJECTED, REJECTED, withoutCors],
    [{ origin: 'http://not-own.example' }, REJECTED, REJECTED, withoutCors],
    [{ origin: 'null' }, REJECTED, REJECTED, withoutCors],
  ] as const) {
    const outcomes = await Promise.all(
      urls.map((url) => outcomesAt(url, { host: 'own.example', ...headers })),
    )
    assert.deepEqual(outcomes, expected, JSON.stringify(headers))
  }
})

test('only httpServerFor creates an HTTP server, so no listener can skip the checks', () => {
  const cwd = join(import.meta.dirname, '..', '..', '..')
  const creators = globSync('**/*.ts', { cwd, exclude: ['**/*.test.ts', '**/testing/**'] }).filter((path) => {
    const source = readFileSync(join(cwd, path), 'utf8')
    return (
      /createHttpServer/.test(source) ||
      (/'node:http[s2]?'/.test(source) && /create(Secure)?Server/.test(source))
    )
  })
  assert.deepEqual(creators.sort(), [
    'base/io/node/http/http1/parser.ts',
    'base/io/node/http/server.ts',
    'service/runtime/ports/http.ts',
  ])
})

test('every command with an HTTP port takes --vhosts, and only a public port has --cors-origins', async () => {
  const commands = await loadCommands(registry)
  const taking = (flags: RegExp) =>
    commands.flatMap(({ name, options }) =>
      Object.values(options).some(({ flag }) => flags.test(flag)) ? name : [],
    )
  assert.deepEqual(taking(/^vhosts$/), taking(/(^|-)port$/))
  assert.deepEqual(taking(/^cors-origins$/).sort(), ['dev', 'gateway'])
})
