import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import net from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import tls from 'node:tls'
import test, { after, type TestContext } from 'node:test'
import { initiateHandshake } from '#cluster/net/handshake.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import { messageOf } from '#base/lib/fault.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { silent } from '#base/io/logger.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { transportContract } from '#base/io/net/transport.contract.ts'
import { identityOf, makeAuthority } from '#test/support/certificates.ts'
import '#test/support/wasm.ts'
import { needs } from '#test/support/prerequisites.ts'
import { TLS_HANDSHAKE_TIMEOUT_MS, type TlsIdentity } from './tls.ts'
import { readPreamble, sendPreamble } from './preamble.ts'
import { createTransport } from './transport.ts'

const missing = needs('openssl')
if (missing.skip === undefined) testAll()
else test('TLS between processes', missing, () => {})

function testAll(): void {
  const dir = mkdtempSync(join(tmpdir(), 'drover-tls-'))
  after(() => rmSync(dir, { recursive: true }))
  const authority = makeAuthority(dir, 'cluster')
  const host = identityOf(authority.issue('host'))
  const caller = identityOf(authority.issue('caller'))
  const expired = identityOf(authority.issue('expired', -1))
  const foreign = identityOf(makeAuthority(dir, 'elsewhere').issue('stranger'))

  transportContract('TLS', () => ({
    listening: createTransport(host),
    calling: createTransport(caller),
    address: '127.0.0.1:0',
    end: () => {},
  }))

  /** Listens until the test ends, and returns the port. */
  const listen = async (t: TestContext, onConnection: (connection: Connection) => void): Promise<number> => {
    const listener = await createTransport(host).listen('127.0.0.1:0', onConnection)
    t.after(() => listener.close())
    return Number(listener.address.split(':')[1])
  }

  test("a TLS client receives a server's first message, even a long one", async (t) => {
    const message = new Uint8Array(1_000_000).fill(7)
    const port = await listen(t, (connection) => {
      connection.send(message)
      assert(connection.queuedBytes() >= message.length)
      connection.send(Uint8Array.of(1))
    })
    const connection = await createTransport(caller).connect(`127.0.0.1:${port}`, { timeoutMs: 5_000 })
    const got: Uint8Array[] = []
    const done = Promise.withResolvers<void>()
    connection.onMessage((bytes) => {
      got.push(bytes)
      if (got.length === 2) done.resolve()
    })
    await done.promise
    assert.deepEqual(got, [message, Uint8Array.of(1)])
  })

  test('Unix sockets do not use TLS', async () => {
    const address = `unix:${join(dir, 'socket')}`
    const listener = await createTransport(host).listen(address, () => {})
    const connection = await createTransport().connect(address, { timeoutMs: 5_000 })
    connection.close()
    await listener.close()
  })

  const cases: readonly {
    readonly name: string
    readonly ends: readonly [host: TlsIdentity | undefined, caller: TlsIdentity | undefined]
    /** What each end logs. */
    readonly messages: readonly [host: RegExp, caller: RegExp]
    readonly code?: string
  }[] = [
    {
      name: 'an expired certificate of a caller',
      ends: [host, expired],
      messages: [
        /rejected the certificate of \S+: it has expired\. Replace --tls-cert on that process/,
        /rejected the certificate of this process: it has expired\. Replace --tls-cert on this process/,
      ],
    },
    {
      name: 'an expired certificate of a host',
      ends: [expired, caller],
      messages: [
        /rejected the certificate of this process: it has expired\. Replace --tls-cert on this process/,
        /rejected the certificate of \S+: it has expired\. Replace --tls-cert on that process/,
      ],
    },
    {
      name: 'a certificate of another CA',
      ends: [host, { ...foreign, ca: caller.ca }],
      messages: [
        /rejected the certificate of \S+: the CA of the cluster \(--tls-ca\) has not signed it/,
        /rejected the certificate of this process: the CA of the cluster \(--tls-ca\) has not signed it/,
      ],
    },
    {
      name: 'two clusters with a CA each',
      ends: [host, foreign],
      messages: [/the CA of the cluster .* has not signed it/, /the CA of the cluster .* has not signed it/],
    },
    {
      name: 'a caller without TLS',
      ends: [host, undefined],
      messages: [
        /connected without TLS: set --tls-cert, --tls-key and --tls-ca on that process/,
        /uses TLS, but this process does not: set --tls-cert/,
      ],
    },
    {
      name: 'a host without TLS',
      ends: [undefined, caller],
      code: 'net/unreachable',
      messages: [
        /uses TLS, but this process does not: set --tls-cert/,
        /TLS handshake with \S+ failed: .*Do both ends have --tls-cert, --tls-key and --tls-ca\?/,
      ],
    },
  ]
  for (const { name, ends, messages, code = 'handshake/tls' } of cases)
    test(`${name} produces one clear Fault at each end`, async (t) => {
      const logged: string[] = []
      const rejected = Promise.withResolvers<void>()
      const deps = { clock: createClock(), random: createRandom() }
      const versions = { from: 1, to: 1 }
      const listener = await listenForServices(
        '127.0.0.1:0',
        { name: 'h', services: { feed: { versions, secret: undefined } }, about: () => new Uint8Array() },
        {
          ...deps,
          transport: createTransport(ends[0]),
          logger: {
            ...silent,
            warn(_, fields) {
              logged.push(String(fields?.['error']))
              rejected.resolve()
            },
          },
          take: () => assert.fail('nobody is let in'),
        },
      )
      t.after(() => listener.close())
      const call = { role: 'replica', name: 'c', service: 'feed', versions, secret: undefined } as const
      const handshake = async (): Promise<void> => {
        const connection = await createTransport(ends[1]).connect(listener.address, { timeoutMs: 5_000 })
        await initiateHandshake(connection, call, { ...deps, take: () => assert.fail('nobody gets in') })
      }
      await assert.rejects(handshake, (error) => {
        assert.match(messageOf(error), messages[1])
        assert.equal((error as { code?: string }).code, code)
        return true
      })
      await rejected.promise
      assert.equal(logged.length, 1)
      assert.match(logged[0] as string, messages[0])
    })

  const failures: Record<string, (socket: net.Socket) => void> = {
    'is frozen': () => {},
    'resets the connection': (socket) => socket.once('data', () => socket.resetAndDestroy()).resume(),
    'closes the connection': (socket) => socket.once('data', () => socket.end()).resume(),
    'ends before its verdict': (socket) =>
      tls.createServer(host, (secured) => secured.end()).emit('connection', socket),
    'freezes before its verdict': (socket) => tls.createServer(host).emit('connection', socket),
  }
  for (const [name, failure] of Object.entries(failures))
    test(`connect fails with a retryable error if the server ${name} in the TLS handshake`, async (t) => {
      const server = net.createServer((socket) => {
        t.after(() => socket.destroy())
        readPreamble(
          socket.on('error', () => {}),
          ({ head }) => {
            socket.unshift(head)
            failure(socket)
          },
        )
      })
      t.after(() => server.close())
      await once(server.listen(0, '127.0.0.1'), 'listening')
      const address = `127.0.0.1:${(server.address() as net.AddressInfo).port}`
      await assert.rejects(createTransport(caller).connect(address, { timeoutMs: 100 }), {
        // Only a server that closes the connection may lack TLS.
        ...(/froz|freez/.test(name)
          ? { code: 'net/timeout', message: /is stalled[^-]*$/ }
          : { code: 'net/unreachable' }),
      })
    })

  test('a connection is accepted before its TLS handshake, and closed if that times out', async (t) => {
    t.mock.timers.enable({ apis: ['setTimeout'] })
    const came = Promise.withResolvers<Connection>()
    const socket = net.connect(await listen(t, came.resolve), '127.0.0.1')
    sendPreamble(socket, { service: '', thread: 0 })
    const lost = Promise.withResolvers<unknown>()
    const closed = once(socket, 'close')
    socket.resume()
    ;(await came.promise).onLost(lost.resolve)
    t.mock.timers.tick(TLS_HANDSHAKE_TIMEOUT_MS)
    assert.match(messageOf(await lost.promise), /timed out after 4000 ms/)
    await closed
  })

  test('a client reset at any point is reported immediately and does not affect the server', async (t) => {
    const losses: Promise<unknown>[] = []
    const port = await listen(t, (connection) => {
      losses.push(new Promise((resolve) => connection.onLost(resolve)))
      connection.onMessage(() => {})
    })
    for (let i = 0; i < 40; i++) {
      const socket = net.connect(port, '127.0.0.1')
      socket.on('error', () => {})
      await once(socket, 'connect')
      if (i % 4 === 0) socket.write('GET / HTTP/1.1\r\n\r\n')
      else tls.connect({ socket, ...caller, checkServerIdentity: () => undefined }).on('error', () => {})
      await sleep(i % 7)
      socket.resetAndDestroy()
    }
    const last = await createTransport(caller).connect(`127.0.0.1:${port}`, { timeoutMs: 5_000 })
    last.close()
    for (const cause of await Promise.all(losses)) assert.doesNotMatch(String(cause), /timed out after/)
  })

  test('closing a connection during its TLS handshake closes the socket', async (t) => {
    const port = await listen(t, (connection) => connection.close())
    const socket = net.connect(port, '127.0.0.1')
    sendPreamble(socket, { service: '', thread: 0 })
    socket.resume()
    await once(socket, 'close')
  })
}
