/** Every kind of server, stopped while a caller on a slow link is still reading a response. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { get } from 'node:http'
import { connect as connectHttp2 } from 'node:http2'
import { type AddressInfo, connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket } from 'ws'
import '#test/support/wasm.ts'
import { silent } from '#base/io/logger.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpServer } from '#base/io/node/http/server.ts'
import { createSocketReceiver, createTransport } from '#base/io/node/net/transport.ts'
import { createWebSocketServer } from '#base/io/node/web-socket/server.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openLink, type Status } from '#cluster/link/client.ts'
import { startLinkServer } from '#cluster/link/server.ts'
import { dial } from '#cluster/net/dial.ts'
import { listenForServices, openPort } from '#cluster/net/listen.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { identityOf, makeAuthority } from '#test/support/certificates.ts'

const MB = 1024 * 1024
/** One response exceeds what the operating system buffers, and it accepts the other at once. */
const SIZES = { 'in the process': 10 * MB, 'in the kernel': MB }
const READ_MS = 700
const VERSIONS = { from: 1, to: 1 }
const STATUS: Status = {
  kind: 'masterStatus',
  phase: 'ready',
  applied: 0,
  head: undefined,
  passed: [],
  inFlight: 0,
  client: { state: 'connected', number: 0, behind: 0 },
}
const deps = { clock: createClock(), random: createPrng(1), logger: silent, log: silent }

/** Starts a proxy that takes about `READ_MS` to pass on this many bytes from the server. Returns its address. */
async function slowLinkTo(t: TestContext, address: string, bytes: number): Promise<string> {
  const proxy = createServer({ allowHalfOpen: true }, (caller) => {
    const server = connect({ host: '127.0.0.1', port: Number(address.split(':')[1]), allowHalfOpen: true })
    caller.on('error', () => server.destroy()).pipe(server)
    server.on('error', () => caller.destroy()).on('end', () => caller.end())
    server.on('data', (piece: Buffer) => {
      caller.write(piece)
      server.pause()
      setTimeout(() => server.resume(), (READ_MS * piece.length) / bytes)
    })
    t.after(() => [caller.destroy(), server.destroy()])
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  t.after(() => proxy.close())
  return `127.0.0.1:${(proxy.address() as AddressInfo).port}`
}

/** Opens the kinds of internal port. `close` is what a stopping process or thread does with it. */
const PORTS = {
  "a process's port": async () => ({ transport: createTransport(), dialler: createTransport() }),
  'a port with TLS': async (t: TestContext) => {
    const dir = mkdtempSync(join(tmpdir(), 'graceful-stop-'))
    t.after(() => rmSync(dir, { recursive: true }))
    const transport = createTransport(identityOf(makeAuthority(dir, 'ca').issue('member')))
    return { transport, dialler: transport }
  },
  "a thread's or worker's port": async (t: TestContext) => {
    const receiver = createSocketReceiver()
    const { address, close } = await createTransport(undefined, undefined, ({ socket, head }) => {
      receiver.receive(socket, head)
      return true
    }).listen('127.0.0.1:0', () => {})
    t.after(close)
    return { transport: receiver, dialler: createTransport(), listen: address }
  },
}

/** Starts a service on a shared port, as the feed host and the control store do, and connects a slow caller. */
async function openService(t: TestContext, kind: keyof typeof PORTS, bytes: number) {
  const { transport, dialler, listen } = { listen: '127.0.0.1:0', ...(await PORTS[kind](t)) }
  const settings = { listen, kind: 'link', name: 'server', services: ['state'] } as const
  const port = await openPort(settings, { ...deps, transport })

  const accepted = Promise.withResolvers<Connection>()
  const handled = { afterStop: 0, isStopped: false }
  const services = { state: { versions: VERSIONS, secret: undefined } }
  const identity = { name: 'server', cluster: 'c', services, about: () => new Uint8Array() }
  const service = await listenForServices(port, identity, {
    ...deps,
    transport,
    take(connection) {
      connection.onMessage(() => void (handled.afterStop += Number(handled.isStopped)))
      accepted.resolve(connection)
    },
  })

  const received = Promise.withResolvers<number | 'lost'>()
  const address = await slowLinkTo(t, port.address, bytes)
  const take = (connection: Connection): Connection => {
    connection.onMessage(({ length }) => received.resolve(length))
    connection.onLost(() => received.resolve('lost'))
    return connection
  }
  const target = { address, service: 'state', versions: VERSIONS, name: 'caller', role: 'replica' } as const
  const caller = await dial({ ...target, secret: undefined }, { ...deps, transport: dialler, take }, t.signal)

  // Keep sending, because input for a closed socket resets the connection.
  const chatter = setInterval(() => caller.send(utf8('more')), 20)
  t.after(() => clearInterval(chatter))

  const stop = async (): Promise<void> => {
    handled.isStopped = true
    await service.close()
    await port.close()
  }
  return { served: await accepted.promise, received: received.promise, handled, stop }
}

for (const [where, bytes] of Object.entries(SIZES)) {
  for (const kind of Object.keys(PORTS) as (keyof typeof PORTS)[])
    test(`${kind} delivers what is queued ${where} when it stops, and handles nothing more`, async (t) => {
      const { served, received, handled, stop } = await openService(t, kind, bytes)
      served.send(new Uint8Array(bytes))
      await stop()
      assert.deepEqual([await received, handled.afterStop], [bytes, 0])
    })

  test(`a drained link delivers the end of a response that is queued ${where}`, async (t) => {
    const transport = createTransport()
    const asked = Promise.withResolvers<void>()
    const genesisHash = `0x${'0'.repeat(64)}` as BlockHash
    const member = { role: 'master', cluster: 'c', chainId: 1, generation: 1, name: 'm', streams: 1 } as const
    const server = await startLinkServer(
      { address: '127.0.0.1:0', secret: undefined, member: { ...member, genesisHash } },
      {
        ...deps,
        transport,
        status: () => STATUS,
        onChange: () => () => {},
        forward() {
          asked.resolve()
          return { batch: false, items: [{ kind: 'responded', json: '1'.repeat(bytes) }] }
        },
      },
    )

    const address = await slowLinkTo(t, server.address, bytes)
    const events = { onOpen() {}, onStatus() {}, onFeedEnd() {} }
    const link = await openLink(
      { address, name: 'caller', role: 'gateway', secret: undefined },
      { ...deps, ...events, transport, chunks: createBufferPool(MB) },
    )
    t.after(() => link.close())
    const outcome = link.request({ body: utf8('{}'), deadlineMs: 60_000 }, { signal: t.signal })
    await asked.promise
    await server.drain().done
    await server.close()
    assert.equal((await outcome).kind, 'response')
  })

  for (const [protocol, read] of Object.entries({
    'HTTP/1.1': readHttp1,
    'HTTP/2': readHttp2,
    WebSocket: readSocket,
  }))
    test(`a closing listener delivers what is queued ${where} over ${protocol}`, async (t) => {
      const body = new Uint8Array(bytes).fill(0x31)
      const asked = Promise.withResolvers<void>()
      const sockets = createWebSocketServer({ messageBytesMax: 100 })
      const options = { host: '127.0.0.1', port: 0, bodyBytesMax: 100 }
      const listener = await createHttpServer().listen(options, (request) => {
        asked.resolve()
        if (protocol === 'WebSocket') return sockets.accept(request, (socket) => socket.send([body]))
        return { status: 200, headers: {}, body }
      })

      const received = read(await slowLinkTo(t, `127.0.0.1:${listener.port}`, bytes))
      await asked.promise
      await sleep(50)
      await listener.close({ graceMs: 60_000 })
      assert.equal(await received, bytes)
    })
}

test('a stopping port waits a limited time for a caller that sends, but hardly reads', async (t) => {
  const { served, stop } = await openService(t, "a process's port", 10_000)
  served.send(new Uint8Array(10 * MB))
  let isDrained = false
  const stopped = stop()
  void served.drained().then(() => (isDrained = true))

  await sleep(200)
  assert.equal(isDrained, false, 'the queued buffers are still in use')
  await stopped
  await served.drained()
})

async function readHttp1(address: string): Promise<number> {
  const [response] = await once(get(`http://${address}`), 'response')
  return Buffer.concat(await response.toArray()).length
}

async function readHttp2(address: string): Promise<number> {
  const session = connectHttp2(`http://${address}`, { settings: { initialWindowSize: 16 * MB } })
  await once(session, 'connect')
  session.setLocalWindowSize(16 * MB)
  return Buffer.concat(await session.request({ ':path': '/' }).toArray()).length
}

function readSocket(address: string): Promise<number> {
  const socket = new WebSocket(`ws://${address}`)
  return new Promise((resolve, reject) => {
    socket.on('message', (message: Buffer) => resolve(message.length))
    socket.on('close', () => resolve(0)).on('error', reject)
  })
}
