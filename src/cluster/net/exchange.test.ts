import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { STATE_VERSIONS } from './versions.ts'
import { type Exchange, openExchange, REQUEST_TIMEOUT_MS, serveExchange } from './exchange.ts'
import { listenForServices } from './listen.ts'

const address = '127.0.0.1:1'
const never: Exchange = () => new Promise(() => {})
/** The network's clock. Messages are delivered regardless of the members' virtual time. */
const NETWORK = {
  ...createVirtualClock(),
  after: (_: number, callback: () => void) => (setImmediate(callback), { cancel() {} }),
}

async function connected(handler: Exchange, secret = 'right') {
  const deps = {
    clock: createVirtualClock(),
    random: createPrng(1),
    transport: createMemoryTransport(NETWORK),
  }
  const services = { state: { versions: STATE_VERSIONS, secret: 'right' } }
  await listenForServices(
    address,
    { name: 'r1', services, about: () => new Uint8Array(0) },
    { ...deps, logger: silent, take: (connection) => serveExchange(connection, handler) },
  )
  const closing = new AbortController()
  const request = await openExchange({ address, role: 'replica', name: 'r2', secret }, deps, closing.signal)
  return { request, closing, ...deps }
}

test('a Fault in the server fails one request, and the next one is served', async () => {
  const { request } = await connected(async (request) => {
    if (request[0] === 0) throw new Fault('state-sync/not-ready', 'later')
    return request.toReversed()
  })
  await assert.rejects(request(Uint8Array.of(0)), {
    code: 'net/request-rejected',
    message: `${address} rejected the request: later`,
  })
  assert.deepEqual(await request(Uint8Array.of(1, 2)), Uint8Array.of(2, 1))
})

test('a rejection for lack of a source of state keeps its code', async () => {
  const { request } = await connected(() => Promise.reject(new Fault('state-sync/no-source', 'none')))
  await assert.rejects(request(Uint8Array.of(0)), { code: 'state-sync/no-source' })
})

test('an exchange sends nothing after a timeout, so a late response is never mismatched', async () => {
  const { request, clock } = await connected(never)
  const late = assert.rejects(request(Uint8Array.of(1)), { code: 'net/timeout' })
  await Promise.all([late, clock.advance(REQUEST_TIMEOUT_MS)])
  await assert.rejects(request(Uint8Array.of(2)), { code: 'net/timeout' })
})

test('a request ends with its signal, and a caller that pipelines is disconnected', async () => {
  const first = await connected(never)
  const second = await connected(never)
  const pending = first.request(Uint8Array.of(1))
  first.closing.abort()
  await assert.rejects(pending, { code: 'net/lost' })
  void second.request(Uint8Array.of(1))
  await assert.rejects(second.request(Uint8Array.of(2)), { code: 'net/lost' })
})

test('openExchange requires the cluster secret', () =>
  assert.rejects(connected(never, 'wrong'), { code: 'handshake/secret' }))
