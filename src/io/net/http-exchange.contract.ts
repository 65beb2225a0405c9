/** What every HttpServer promises of answers that are made while they are read, and of connections that leave HTTP. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ByteStream } from '#lib/byte-stream.ts'
import { fromUtf8, joinParts, type Parts, utf8 } from '#lib/bytes.ts'
import { plain } from '#io/testing/plain-response.ts'
import {
  type HttpHandler,
  type HttpListener,
  type HttpResponse,
  type HttpServer,
  type HttpUpgrade,
  offersUpgrade,
} from './http.ts'
import type { ExchangeRequest, HttpExchange } from './http-exchange.ts'
import type { SocketOwner, UpgradedSocket } from './upgraded-socket.ts'

/** A server with a client beside it, in real or in simulated time. */
export interface ExchangeRig {
  readonly server: HttpServer
  /** Port 0 where the system chooses one. */
  readonly port: number
  open(listener: HttpListener, request: ExchangeRequest): Promise<HttpExchange>
  /** Long enough for all that is under way between the two. */
  settle(): Promise<void>
  close(): void
}

type Handler = HttpHandler<HttpResponse | HttpUpgrade>
interface Running {
  readonly listener: HttpListener
  readonly broken: unknown[]
  readonly rig: ExchangeRig
  ask(request?: ExchangeRequest): Promise<HttpExchange>
}

const ASKS = { connection: 'Upgrade', upgrade: 'echo' }

export function httpExchangeContract(
  name: string,
  create: () => ExchangeRig,
  upgrades: 'upgrades' | 'no upgrades' = 'upgrades',
): void {
  const scenario = (title: string, handler: Handler, run: (running: Running) => Promise<void>): void => {
    test(`${name}: ${title}`, async () => {
      const rig = create()
      const broken: unknown[] = []
      const place = { host: '127.0.0.1', port: rig.port, bodyBytesMax: 1_000 }
      const listener = await rig.server.listen({ ...place, onBroken: (cause) => broken.push(cause) }, handler)
      try {
        await run({ listener, broken, rig, ask: (request = {}) => rig.open(listener, request) })
      } finally {
        await listener.close({ graceMs: 0 })
        rig.close()
      }
    })
  }
  streams(scenario)
  if (upgrades === 'upgrades') upgraded(scenario)
  else
    scenario('an upgrade is answered for with 501', upgradeTo(echo), async ({ ask }) => {
      assert.equal((await ask({ headers: { 'x-forced': 'yes' } })).status, 501)
    })
}

type Scenario = (title: string, handler: Handler, run: (running: Running) => Promise<void>) => void

function streams(scenario: Scenario): void {
  const parts: readonly Parts[] = [['é', utf8('b')], [], [''], [new Uint8Array(100_000).fill(X)], ['end']]
  for (const how of ['at once', 'later'] as const)
    scenario(
      `a stream whose parts are there ${how} arrives whole`,
      () => plain(streamOf(parts, how)),
      async ({ ask, broken }) => {
        const answer = await ask()
        assert.equal(answer.headers['content-length'], undefined)
        assert.equal(await textOf(answer), `éb${'x'.repeat(100_000)}end`)
        assert.deepEqual(broken, [])
      },
    )

  {
    const stream = endless()
    scenario(
      'a stream makes no more than its client takes',
      () => plain(stream),
      async ({ ask, rig }) => {
        const answer = await ask()
        await answer.read()
        const made = await standstillOf(stream.made, rig)
        while (stream.made() < made + 10) assert.notEqual(await answer.read(), undefined)
        answer.leave()
        await rig.settle()
        assert.equal(stream.cancelled(), 1)
      },
    )
  }

  for (const method of ['GET', 'HEAD']) {
    const stream = endless()
    let taken = 0
    scenario(
      `a stream is cancelled once where ${method === 'HEAD' ? 'only the head is asked for' : 'the listener cuts'}`,
      () => ({ ...plain(stream), taken: () => taken++ }),
      async ({ ask, listener, rig }) => {
        const answer = await ask({ method })
        assert.equal(answer.status, 200)
        if (method === 'HEAD') assert.equal(await answer.read(), undefined)
        else await listener.close({ graceMs: 0 })
        await rig.settle()
        assert.deepEqual([stream.cancelled(), taken], [1, 1])
      },
    )
  }

  scenario(
    'a client can tell a stream that breaks off from one that ends',
    () => plain(streamOf([['half'], new Error('the disk is gone')], 'later')),
    async ({ ask, broken }) => {
      const answer = await ask()
      assert.equal(fromUtf8((await answer.read()) as Uint8Array), 'half')
      await assert.rejects(answer.read())
      assert.match(String(broken), /the disk is gone/)
    },
  )

  scenario(
    'a stream that breaks before its first bytes is an answer of its own',
    () => plain(streamOf([new Error('the disk is gone')], 'at once')),
    async ({ ask, broken }) => {
      assert.equal((await ask()).status, 500)
      assert.equal(broken.length, 1)
    },
  )
}

function upgraded(scenario: Scenario): void {
  scenario('an upgraded connection carries bytes both ways', upgradeTo(echo), async ({ ask }) => {
    const client = await ask({ headers: ASKS })
    assert.deepEqual([client.status, client.headers['upgrade']], [101, 'echo'])
    for (const text of ['one', 'two']) {
      client.send(utf8(text))
      assert.equal(fromUtf8((await client.read()) as Uint8Array), text)
    }
    client.send(utf8('end'))
    assert.equal(fromUtf8((await client.read()) as Uint8Array), 'bye')
    assert.equal(await client.read(), undefined)
  })

  scenario(
    'an offer that the handler ignores is an ordinary request',
    () => plain('x'),
    async ({ ask }) => {
      const answer = await ask({ headers: ASKS })
      assert.deepEqual([answer.status, await textOf(answer)], [200, 'x'])
    },
  )

  scenario('a client that offers no upgrade gets none', upgradeTo(echo), async ({ ask }) => {
    assert.equal((await ask({ headers: { 'x-forced': 'yes' } })).status, 500)
  })

  {
    const told: string[] = []
    const owner = recorder(told)
    scenario(
      'the owner is told when the listener drains, and once when all is over',
      upgradeTo(owner),
      async (running) => {
        const client = await running.ask({ headers: ASKS })
        await running.listener.close({ graceMs: 50 })
        await client.read()
        await running.rig.settle()
        assert.deepEqual(told, ['draining', 'closed'])
      },
    )
  }

  {
    const told: string[] = []
    scenario('an owner hears that its client left', upgradeTo(recorder(told)), async ({ ask, rig }) => {
      const client = await ask({ headers: ASKS })
      client.leave()
      await rig.settle()
      assert.deepEqual(told, ['closed'])
    })
  }

  {
    const told: string[] = []
    const flood = (socket: UpgradedSocket): SocketOwner => {
      const write = (): void => {
        while (socket.write([new Uint8Array(100_000)])) continue
        told.push('full')
      }
      return { ...recorder(told)(socket), onBytes: write, onRoom: write }
    }
    scenario(
      'an owner that writes is held back until its client takes',
      upgradeTo(flood),
      async (running) => {
        const client = await running.ask({ headers: ASKS })
        client.send(utf8('go'))
        const full = await standstillOf(() => told.length, running.rig)
        while (told.length < full + 2) assert.notEqual(await client.read(), undefined)
        client.leave()
      },
    )
  }

  scenario(
    'a fault of an owner costs its connection and no other',
    upgradeTo((socket) => ({
      ...echo(socket),
      onBytes() {
        throw new Error('not understood')
      },
    })),
    async ({ ask, broken }) => {
      const [first, second] = [await ask({ headers: ASKS }), await ask({ headers: ASKS })]
      first.send(utf8('x'))
      await first.read().catch(() => undefined)
      assert.match(String(broken), /not understood/)
      second.send(utf8('x'))
      await second.read().catch(() => undefined)
      assert.equal(broken.length, 2)
    },
  )
}

const X = 'x'.charCodeAt(0)
const SETTLES_MAX = 10

/** The count at which a writer stops. The buffers of the system fill first, at a pace of their own. */
async function standstillOf(count: () => number, rig: ExchangeRig): Promise<number> {
  for (let settles = 0; settles < SETTLES_MAX; settles++) {
    const before = count()
    await rig.settle()
    if (before > 0 && count() === before) return before
  }
  assert.fail('the writer goes on, though its client reads nothing')
}

function upgradeTo(upgrade: HttpUpgrade['upgrade']): Handler {
  return (request) =>
    offersUpgrade(request, 'echo') || request.headers['x-forced'] === 'yes'
      ? { status: 101, headers: {}, protocol: 'echo', upgrade }
      : plain('no offer', 400)
}

function echo(socket: UpgradedSocket): SocketOwner {
  return {
    onBytes(bytes) {
      if (fromUtf8(bytes) !== 'end') return void socket.write([bytes])
      socket.write(['bye'])
      socket.end()
    },
    onRoom() {},
    onDraining() {},
    onClosed() {},
  }
}

function recorder(told: string[]): (socket: UpgradedSocket) => SocketOwner {
  return () => ({
    onBytes() {},
    onRoom() {},
    onDraining: () => void told.push('draining'),
    onClosed: () => void told.push('closed'),
  })
}

/** An error is where it breaks off. */
function streamOf(parts: readonly (Parts | Error)[], how: 'at once' | 'later'): ByteStream {
  const left = parts.values()
  const next = (): Parts | undefined => {
    const { value } = left.next()
    if (value instanceof Error) throw value
    return value
  }
  return {
    next: how === 'at once' ? next : async () => next(),
    cancel: () => assert.fail('a stream that is read to its end is not cancelled'),
  }
}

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

async function textOf(answer: HttpExchange): Promise<string> {
  const pieces: Uint8Array[] = []
  for (let piece = await answer.read(); piece !== undefined; piece = await answer.read()) pieces.push(piece)
  return fromUtf8(joinParts(pieces))
}
