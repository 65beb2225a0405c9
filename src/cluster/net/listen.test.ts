import assert from 'node:assert/strict'
import test from 'node:test'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import '#test/support/wasm.ts'
import { initiateHandshake, HANDSHAKE_BYTES_MAX, HANDSHAKE_TIMEOUT_MS } from './handshake.ts'
import type { ServerIdentity } from './handshake-machine.ts'
import { isHeartbeat } from './heartbeat.ts'
import { listenForServices, openPort, PENDING_HANDSHAKES_MAX, REJECTIONS_LOGGED_MAX } from './listen.ts'

const versions = { from: 1, to: 1 }
const SECRET = 'what only the cluster knows'
const serverWith = (secret: string | undefined): ServerIdentity => ({
  name: 'a host',
  services: { feed: { versions, secret } },
  about: () => new Uint8Array(),
})
const call = { role: 'master', name: 'm1', service: 'feed', versions, secret: SECRET } as const

async function rig(logger: Logger = silent) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const deps = { clock, random: createPrng(1), transport, logger }
  const authenticated: string[] = []
  const take = (connection: Connection, { name }: { readonly name: string }): void => {
    authenticated.push(name)
    connection.onMessage(() => {})
    connection.send(utf8('first word'))
  }
  const { address } = await listenForServices('10.0.0.1:1', serverWith(SECRET), { ...deps, take })
  const connect = () => transport.connect(address, { timeoutMs: 1 })
  return { clock, deps, authenticated, connect }
}

test('listenForServices requires a secret on a non-local address', async () => {
  const { deps } = await rig()
  const listen = (address: string) =>
    listenForServices(address, serverWith(undefined), { ...deps, take: () => {} })
  await assert.rejects(listen('0.0.0.0:8650'), {
    code: 'handshake/secret-required',
    message: /--secret-file/,
  })
  await listen('127.0.0.1:8650')
  await listen('unix:/run/feed')
})

test("a message sent right after the welcome reaches the caller's new handler", async () => {
  const { clock, deps, authenticated, connect } = await rig()
  const connection = await connect()
  const received: string[] = []
  const take = (): void =>
    connection.onMessage((message) => isHeartbeat(message) || void received.push(fromUtf8(message)))
  const done = initiateHandshake(connection, call, { ...deps, take })
  await clock.advance(10)
  await done
  assert.deepEqual([authenticated, received], [['m1'], ['first word']])
})

test('unauthenticated connections are closed on timeout, or earlier when there are too many', async () => {
  const { clock, authenticated, connect } = await rig()
  let lost = 0
  const come = async (): Promise<void> => (await connect()).onLost(() => void lost++)
  const max = PENDING_HANDSHAKES_MAX
  for (let i = 0; i < max + 3; i++) await come()
  await clock.advance(10)
  assert.equal(lost, 3)
  await clock.advance(HANDSHAKE_TIMEOUT_MS)
  assert.equal(lost, max + 3)
  assert.deepEqual(authenticated, [])
})

test('log lines for rejected callers are rate-limited, and the suppressed ones are counted', async () => {
  const logged: unknown[] = []
  const { clock, connect } = await rig({ ...silent, warn: (_, facts) => logged.push(facts?.['suppressed']) })
  const max = REJECTIONS_LOGGED_MAX
  const come = async (): Promise<void> => {
    const connection = await connect()
    connection.send(utf8('GET / HTTP/1.1'))
    await clock.advance(1)
  }
  for (let i = 0; i < max + 7; i++) await come()
  assert.deepEqual(logged, Array(max).fill(undefined))
  await clock.advance(60_000)
  await come()
  assert.deepEqual(logged.slice(max), [7])
})

test('a flood of unauthenticated connections does not evict an authenticated caller', async () => {
  const { clock, deps, connect } = await rig()
  const connection = await connect()
  const take = (): void => connection.onMessage(() => {})
  await Promise.all([initiateHandshake(connection, call, { ...deps, take }), clock.advance(10)])
  let lost = 0
  connection.onLost(() => void lost++)
  for (let i = 0; i <= PENDING_HANDSHAKES_MAX; i++) await connect()
  await clock.advance(10)
  assert.equal(lost, 0)
})

test('an oversized handshake message closes the connection without a rejection message', async () => {
  const { clock, connect } = await rig()
  const eventsAfter = async (length: number): Promise<string[]> => {
    const events: string[] = []
    const connection = await connect()
    connection.onMessage(() => void events.push('rejection'))
    connection.onLost(() => void events.push('lost'))
    connection.send(new Uint8Array(length))
    await clock.advance(10)
    return events
  }
  const max = HANDSHAKE_BYTES_MAX
  assert.deepEqual(await eventsAfter(max), ['rejection', 'lost'])
  assert.deepEqual(await eventsAfter(max + 1), ['lost'])
})

test('a port serves each service while it is up, and tells its callers to retry before and after', async () => {
  const warnings: string[] = []
  const { clock, deps } = await rig({ ...silent, warn: (message) => void warnings.push(message) })
  const port = await openPort(
    { listen: 'r1:1', kind: 'link', name: 'r1', services: ['link', 'gossip'] },
    deps,
  )
  const serve = (service: 'link' | 'gossip') =>
    listenForServices(
      port,
      { ...serverWith(SECRET), name: service, services: { [service]: { versions, secret: SECRET } } },
      { ...deps, take: (connection) => connection.onMessage(() => {}) },
    )
  const lost: string[] = []
  const request = async (service: 'link' | 'gossip' | 'state' | 'feed') => {
    const connection = await deps.transport.connect('r1:1', { timeoutMs: 1 })
    const take = ({ name }: { readonly name: string }): string => {
      connection.onLost(() => lost.push(name))
      return name
    }
    const outcome = initiateHandshake(connection, { ...call, service }, { ...deps, take }).catch(
      (error: Error & { code: string }) => `${error.code}: ${error.message}`,
    )
    await clock.advance(10)
    return outcome
  }
  await serve('gossip')
  assert.equal(await request('gossip'), 'gossip')
  for (const service of ['link', 'state'] as const)
    assert.match(await request(service), /^net\/unreachable: .*not available: r1 .*has not joined the feed/)
  const link = await serve('link')
  assert.equal(await request('link'), 'link')
  await link.close()
  assert.match(await request('link'), /^net\/unreachable/)
  assert.deepEqual([lost, warnings], [['link'], []])
  assert.match(
    await request('feed'),
    /^handshake\/service: .*internal port of a replica or master, not a feed host/,
  )
})
