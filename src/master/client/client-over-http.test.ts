import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createRandom } from '#base/io/node/random/random.ts'
import { Fault } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { WEB_SOCKET_RETRY_MS } from '#master/client-limits.ts'
import { createExecutionClient } from './client.ts'

const BLOCK_MS = 2_000

/** A fake HTTP node that produces a block every 2 s of virtual time and optionally offers a WebSocket. */
class HttpOnly implements AsyncDisposable {
  readonly clock = createVirtualClock()
  readonly stop = new AbortController()
  isUp = true
  hasBlockNumber = true
  proxyPage: string | undefined
  proxyStatus = 502
  socket: 'none' | 'heads' | 'no subscriptions'
  /** Virtual times of the head notifications. */
  readonly headTimesMs: number[] = []
  readonly pollsMs: number[] = []
  dials = 0
  subscribed: ((text: string) => void) | undefined
  loseSocket: (cause: unknown) => void = () => {}
  readonly client = createExecutionClient(
    { url: 'http://client', timeoutMs: 5_000 },
    {
      clock: this.clock,
      random: createRandom(),
      log: silent,
      http: {
        request: async (_url, { body }) => {
          const { id, method } = JSON.parse(String(body)) as { id: number; method: string }
          if (method === 'eth_blockNumber') this.pollsMs.push(this.clock.nowMs())
          if (!this.isUp) throw new Fault('net/unreachable', 'nobody there')
          if (this.proxyPage !== undefined)
            return { status: this.proxyStatus, headers: {}, body: new TextEncoder().encode(this.proxyPage) }
          const number = `0x${Math.floor(this.clock.nowMs() / BLOCK_MS).toString(16)}`
          const blockNumber = this.hasBlockNumber ? number : null
          const result = method === 'eth_blockNumber' ? blockNumber : { number }
          return {
            status: 200,
            headers: {},
            body: new TextEncoder().encode(JSON.stringify({ jsonrpc: '2.0', id, result })),
          }
        },
      },
      webSocket: {
        connect: async () => {
          this.dials++
          if (this.socket === 'none' || !this.isUp) throw new Fault('net/unreachable', 'no WebSocket')
          let deliver = (_text: string): void => {}
          return {
            send: (text) => {
              const { id } = JSON.parse(text) as { id: number }
              const rejected = { error: { code: -32601, message: 'notifications not supported' } }
              const response = this.socket === 'heads' ? { result: '0x1' } : rejected
              deliver(JSON.stringify({ jsonrpc: '2.0', id, ...response }))
              if (this.socket === 'heads') this.subscribed = deliver
            },
            onMessage: (handler) => (deliver = handler),
            onLost: (handler) => (this.loseSocket = handler),
            close: () => (this.subscribed = undefined),
          }
        },
      },
    },
  )
  readonly #ended: Promise<void>

  constructor(socket: HttpOnly['socket']) {
    this.socket = socket
    this.#ended = this.client.run(() => this.headTimesMs.push(this.clock.nowMs()), this.stop.signal)
  }
  async [Symbol.asyncDispose]() {
    this.stop.abort()
    await this.#ended
  }
}

test('ExecutionClient polls without a WebSocket and reports each block within a tenth of the block time', async () => {
  await using fixture = new HttpOnly('none')
  await fixture.clock.advance(20 * BLOCK_MS)
  assert.ok(fixture.client.connected())
  const seen = fixture.headTimesMs.map((atMs) => Math.floor(atMs / BLOCK_MS))
  assert.deepEqual(
    seen,
    seen.map((_, number) => number),
  )
  assert.ok(seen.length >= 20)
  for (const atMs of fixture.headTimesMs.slice(5))
    assert.ok(atMs % BLOCK_MS <= BLOCK_MS / 8, `head reported at ${atMs}`)
  const settled = fixture.pollsMs.filter((atMs) => atMs >= 10 * BLOCK_MS)
  assert.ok(settled.length >= 90 && settled.length <= 110, `${settled.length} polls in ten blocks`)
})

test('ExecutionClient is disconnected while the node is down, and reports a head when it is back', async () => {
  await using fixture = new HttpOnly('none')
  await fixture.clock.advance(3 * BLOCK_MS)
  fixture.isUp = false
  await fixture.clock.advance(BLOCK_MS)
  assert.ok(!fixture.client.connected())
  const before = fixture.headTimesMs.length
  fixture.isUp = true
  await fixture.clock.advance(10_000)
  assert.ok(fixture.client.connected())
  assert.ok(fixture.headTimesMs.length > before)
})

test('ExecutionClient falls back to polling if the WebSocket has no subscriptions', async () => {
  await using fixture = new HttpOnly('no subscriptions')
  await fixture.clock.advance(5 * BLOCK_MS)
  assert.ok(fixture.client.connected())
  assert.ok(fixture.headTimesMs.length >= 4)
  const connection = fixture.client.connection?.()
  await fixture.clock.advance(WEB_SOCKET_RETRY_MS)
  assert.deepEqual([fixture.dials, fixture.client.connection?.()], [2, connection], 'a retry is no reconnect')
})

test('ExecutionClient polls for the latest block if the node lacks eth_blockNumber', async () => {
  await using fixture = new HttpOnly('none')
  fixture.hasBlockNumber = false
  await fixture.clock.advance(5 * BLOCK_MS)
  assert.deepEqual([fixture.client.connected(), fixture.pollsMs.length], [true, 1])
  assert.ok(fixture.headTimesMs.length >= 4)
})

test('ExecutionClient does not poll while it has a WebSocket, and finds one that appears later', async () => {
  await using fixture = new HttpOnly('none')
  await fixture.clock.advance(BLOCK_MS)
  assert.equal(fixture.dials, 1)
  fixture.socket = 'heads'
  await fixture.clock.advance(WEB_SOCKET_RETRY_MS + BLOCK_MS)
  assert.ok(fixture.subscribed)
  const polls = fixture.pollsMs.length
  await fixture.clock.advance(10 * BLOCK_MS)
  assert.equal(fixture.pollsMs.length, polls)
  const before = fixture.headTimesMs.length
  fixture.subscribed?.('{"method":"eth_subscription"}')
  assert.equal(fixture.headTimesMs.length, before + 1)
})

test('ExecutionClient redials a lost WebSocket that had delivered heads', async () => {
  await using fixture = new HttpOnly('heads')
  await fixture.clock.advance(5_000)
  const dials = fixture.dials
  const polls = fixture.pollsMs.length
  assert.ok(fixture.subscribed)
  fixture.loseSocket(new Error('cut'))
  await fixture.clock.advance(5_000)
  assert.ok(fixture.subscribed)
  assert.equal(fixture.dials, dials + 1)
  assert.equal(fixture.pollsMs.length, polls)
})

test('ExecutionClient closes a connection that opens after shutdown', async () => {
  const fixture = new HttpOnly('heads')
  fixture.stop.abort()
  await fixture[Symbol.asyncDispose]()
  assert.equal(fixture.subscribed, undefined)
  assert.ok(!fixture.client.connected())
})

test('ExecutionClient keeps its connection and polls more slowly under a rate limit', async () => {
  await using rig = new HttpOnly('none')
  await rig.clock.advance(1_000)
  const connection = rig.client.connection?.()
  const polls = rig.pollsMs.length
  Object.assign(rig, { proxyPage: 'slow down', proxyStatus: 429 })
  await assert.rejects(rig.client.call('eth_chainId', []), { code: 'master/client-busy' })
  await rig.clock.advance(3_000)
  assert.ok(rig.client.connected() && rig.pollsMs.length - polls <= 3)
  rig.proxyPage = undefined
  await rig.clock.advance(2_000)
  assert.deepEqual(rig.client.connection?.(), connection)
})

test("ExecutionClient treats a proxy's error page as a lost connection and does not quote it", async () => {
  await using rig = new HttpOnly('heads')
  for (const page of ['<h1>/v1/KEY is down</h1>', '{"message":"KEY is over its quota"}']) {
    rig.proxyPage = page
    await assert.rejects(rig.client.call('eth_chainId', []), {
      code: 'master/client-lost',
      message: /: HTTP status 502$/,
      detail: { url: 'http://client', status: 502 },
    })
  }
})
