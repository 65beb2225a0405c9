/**
 * Contract tests for every HttpServer: streamed responses and protocol upgrades. After an upgrade, the server
 * hands the connection to a *socket owner*, a set of callbacks that implements the new protocol.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { fromUtf8, joinParts, type ByteParts, utf8 } from '#base/lib/bytes.ts'
import { plain } from '#base/io/testing/plain-response.ts'
import {
  type HttpHandler,
  type HttpListener,
  type HttpResponse,
  type HttpServer,
  type HttpUpgrade,
  offersUpgrade,
} from './http.ts'
import type { ExchangeRequest, HttpExchange } from '#base/io/testing/exchange.ts'
import type { SocketOwner, UpgradedSocket } from './upgraded-socket.ts'

/** A server and a client, in real or simulated time. */
export interface ExchangeRig {
  readonly server: HttpServer
  /** 0 lets the operating system choose the port. */
  readonly port: number
  open(listener: HttpListener, request: ExchangeRequest): Promise<HttpExchange>
  /** Waits until all in-flight traffic between client and server has been delivered. */
  settle(): Promise<void>
  close(): void
}

type Handler = HttpHandler<HttpResponse | HttpUpgrade>
interface Running {
  readonly listener: HttpListener
  /** The errors that the server has passed to `onBroken`. */
  readonly broken: unknown[]
  readonly rig: ExchangeRig
  request(request?: ExchangeRequest): Promise<HttpExchange>
}

const UPGRADE_HEADERS = { connection: 'Upgrade', upgrade: 'echo' }

/** Registers the contract tests. `create` sets up a fresh server and client for each. */
export function httpExchangeContract(name: string, create: () => ExchangeRig): void {
  const scenario = (title: string, handler: Handler, run: (running: Running) => Promise<void>): void => {
    test(`${name}: ${title}`, async () => {
      const rig = create()
      const broken: unknown[] = []
      const listenOptions = { host: '127.0.0.1', port: rig.port, bodyBytesMax: 1_000 }
      const listener = await rig.server.listen(
        { ...listenOptions, onBroken: (cause) => broken.push(cause) },
        handler,
      )

      try {
        await run({ listener, broken, rig, request: (request = {}) => rig.open(listener, request) })
      } finally {
        await listener.close({ graceMs: 0 })
        rig.close()
      }
    })
  }

  streams(scenario)
  upgraded(scenario)
}

type Scenario = (title: string, handler: Handler, run: (running: Running) => Promise<void>) => void

function streams(scenario: Scenario): void {
  const parts: readonly ByteParts[] = [['é', utf8('b')], [], [''], [new Uint8Array(100_000).fill(X)], ['end']]
  for (const how of ['at once', 'later'] as const)
    scenario(
      `a stream whose parts are ready ${how} is delivered in full`,
      () => plain(streamOf(parts, how)),
      async ({ request, broken }) => {
        const response = await request()
        assert.equal(response.headers['content-length'], undefined)
        assert.equal(await textOf(response), `éb${'x'.repeat(100_000)}end`)
        assert.deepEqual(broken, [])
      },
    )

  {
    const stream = endless()
    scenario(
      'a stream is produced no faster than the client reads',
      () => plain(stream),
      async ({ request, rig }) => {
        const response = await request()
        await response.read()
        const made = await countAtStall(stream.made, rig)

        while (stream.made() < made + 10) assert.notEqual(await response.read(), undefined)
        response.disconnect()
        await rig.settle()
        assert.equal(stream.cancelled(), 1)
      },
    )
  }

  for (const method of ['GET', 'HEAD']) {
    const stream = endless()
    let taken = 0
    scenario(
      `a stream is cancelled once when ${method === 'HEAD' ? 'the method is HEAD' : 'the listener closes'}`,
      () => ({ ...plain(stream), taken: () => taken++ }),
      async ({ request, listener, rig }) => {
        const response = await request({ method })
        assert.equal(response.status, 200)

        if (method === 'HEAD') assert.equal(await response.read(), undefined)
        else await listener.close({ graceMs: 0 })
        await rig.settle()
        assert.deepEqual([stream.cancelled(), taken], [1, 1])
      },
    )
  }

  scenario(
    'a client can distinguish a failed stream from a complete one',
    () => plain(streamOf([['half'], new Error('disk failure')], 'later')),
    async ({ request, broken }) => {
      const response = await request()
      assert.equal(fromUtf8((await response.read()) as Uint8Array), 'half')
      await assert.rejects(response.read())
      assert.match(String(broken), /disk failure/)
    },
  )

  scenario(
    'a stream that fails before its first bytes becomes an error response',
    () => plain(streamOf([new Error('disk failure')], 'at once')),
    async ({ request, broken }) => {
      assert.equal((await request()).status, 500)
      assert.equal(broken.length, 1)
    },
  )
}

function upgraded(scenario: Scenario): void {
  scenario(
    'an upgraded connection carries bytes in both directions',
    upgradeTo(echo),
    async ({ request }) => {
      const client = await request({ headers: UPGRADE_HEADERS })
      assert.deepEqual([client.status, client.headers['upgrade']], [101, 'echo'])
      for (const text of ['one', 'two']) {
        client.send(utf8(text))
        assert.equal(fromUtf8((await client.read()) as Uint8Array), text)
      }

      client.send(utf8('end'))
      assert.equal(fromUtf8((await client.read()) as Uint8Array), 'bye')
      assert.equal(await client.read(), undefined)
    },
  )

  scenario(
    'an upgrade offer that the handler ignores is served as an ordinary request',
    () => plain('x'),
    async ({ request }) => {
      const response = await request({ headers: UPGRADE_HEADERS })
      assert.deepEqual([response.status, await textOf(response)], [200, 'x'])
    },
  )

  scenario(
    'a connection is not upgraded unless the client offers it',
    upgradeTo(echo),
    async ({ request }) => {
      assert.equal((await request({ headers: { 'x-forced': 'yes' } })).status, 500)
    },
  )

  {
    const events: string[] = []
    const owner = recorder(events)
    scenario(
      'the socket owner is notified when the listener drains, and once on close',
      upgradeTo(owner),
      async (running) => {
        const client = await running.request({ headers: UPGRADE_HEADERS })
        await running.listener.close({ graceMs: 50 })
        await client.read()
        await running.rig.settle()
        assert.deepEqual(events, ['draining', 'closed'])
      },
    )
  }

  {
    const events: string[] = []
    scenario(
      'the socket owner is notified when the client disconnects',
      upgradeTo(recorder(events)),
      async ({ request, rig }) => {
        const client = await request({ headers: UPGRADE_HEADERS })
        client.disconnect()
        await rig.settle()
        assert.deepEqual(events, ['closed'])
      },
    )
  }

  {
    const events: string[] = []
    const flood = (socket: UpgradedSocket): SocketOwner => {
      const write = (): void => {
        while (socket.write([new Uint8Array(100_000)])) continue
        events.push('full')
      }
      return { ...recorder(events)(socket), onBytes: write, onWritable: write }
    }
    scenario(
      'writes to an upgraded socket report backpressure until the client reads',
      upgradeTo(flood),
      async (running) => {
        const client = await running.request({ headers: UPGRADE_HEADERS })
        client.send(utf8('go'))
        const full = await countAtStall(() => events.length, running.rig)
        while (events.length < full + 2) assert.notEqual(await client.read(), undefined)
        client.disconnect()
      },
    )
  }

  scenario(
    'an exception in the socket owner closes only its own connection',
    upgradeTo((socket) => ({
      ...echo(socket),
      onBytes() {
        throw new Error('not understood')
      },
    })),
    async ({ request, broken }) => {
      const first = await request({ headers: UPGRADE_HEADERS })
      const second = await request({ headers: UPGRADE_HEADERS })
      first.send(utf8('x'))
      await first.read().catch(() => undefined)
      assert.match(String(broken), /not understood/)
      second.send(utf8('x'))
      await second.read().catch(() => undefined)
      assert.equal(broken.length, 2)
    },
  )
}

/** The byte that fills large bodies. */
const X = 'x'.charCodeAt(0)
/** How many times `countAtStall` waits for the traffic to settle before it fails. */
const SETTLES_MAX = 10

/** Waits until a writer stalls because the socket buffers are full, and returns its count at that point. */
async function countAtStall(count: () => number, rig: ExchangeRig): Promise<number> {
  for (let settles = 0; settles < SETTLES_MAX; settles++) {
    const before = count()
    await rig.settle()
    if (before > 0 && count() === before) return before
  }
  assert.fail('the writer continues although the client reads nothing')
}

/** Creates a handler that upgrades if the request offers it, or if the `x-forced` header is set. */
function upgradeTo(upgrade: HttpUpgrade['upgrade']): Handler {
  return (request) =>
    offersUpgrade(request, 'echo') || request.headers['x-forced'] === 'yes'
      ? { status: 101, headers: {}, protocol: 'echo', upgrade }
      : plain('no offer', 400)
}

/** Echoes what it receives, except that it replies to `end` with `bye` and closes. */
function echo(socket: UpgradedSocket): SocketOwner {
  return {
    onBytes(bytes) {
      if (fromUtf8(bytes) !== 'end') {
        socket.write([bytes])
        return
      }

      socket.write(['bye'])
      socket.end()
    },
    onWritable() {},
    onDraining() {},
    onClosed() {},
  }
}

/** Creates socket owners that append their shutdown events to `events`. */
function recorder(events: string[]): (socket: UpgradedSocket) => SocketOwner {
  return () => ({
    onBytes() {},
    onWritable() {},
    onDraining: () => void events.push('draining'),
    onClosed: () => void events.push('closed'),
  })
}

/** Creates a stream of these parts. An Error among them makes the stream fail at that point. */
function streamOf(parts: readonly (ByteParts | Error)[], how: 'at once' | 'later'): ByteStream {
  const left = parts.values()
  const next = (): ByteParts | undefined => {
    const { value } = left.next()
    if (value instanceof Error) throw value
    return value
  }

  return {
    next: how === 'at once' ? next : async () => next(),
    cancel: () => assert.fail('a fully read stream must not be cancelled'),
  }
}

/** Creates an endless stream that counts the parts it has produced and how often it was cancelled. */
function endless(): ByteStream & { made(): number; cancelled(): number } {
  let made = 0
  let cancelled = 0
  return {
    next() {
      made++
      return [new Uint8Array(65_536)]
    },
    cancel: () => void cancelled++,
    made: () => made,
    cancelled: () => cancelled,
  }
}

async function textOf(response: HttpExchange): Promise<string> {
  const pieces: Uint8Array[] = []
  for (let piece = await response.read(); piece !== undefined; piece = await response.read())
    pieces.push(piece)
  return fromUtf8(joinParts(pieces))
}
