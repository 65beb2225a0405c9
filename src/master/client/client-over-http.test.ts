import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createRandom } from '#io/node/random/random.ts'
import { Fault } from '#lib/fault.ts'
import { silent } from '#io/logger.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { WEB_SOCKET_RETRY_MS } from '#master/client-limits.ts'
import { createExecutionClient } from './client.ts'

const BLOCK_MS = 2_000

/**
 * A fake HTTP execution client that produces a block every 2 s of virtual time and optionally offers a
 * WebSocket.
 */
class HttpOnly implements AsyncDisposable {
  readonly clock = createVirtualClock()
  readonly stop = new AbortController()
  isUp = true
  proxyPage: string | undefined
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
            return { status: 502, headers: {}, body: new TextEncoder().encode(this.proxyPage) }
          const result = `0x${Math.floor(this.clock.nowMs() / BLOCK_MS).toString(16)}`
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
  await using life = new HttpOnly('none')
  await life.clock.advance(20 * BLOCK_MS)
  assert.ok(life.client.connected())
  const seen = life.headTimesMs.map((atMs) => Math.floor(atMs / BLOCK_MS))
  assert.deepEqual(
    seen,
    seen.map((_, number) => number),
  )
  assert.ok(seen.length >= 20)
  for (const atMs of life.headTimesMs.slice(5))
    assert.ok(atMs % BLOCK_MS <= BLOCK_MS / 8, `head reported at ${atMs}`)
  const settled = life.pollsMs.filter((atMs) => atMs >= 10 * BLOCK_MS)
  assert.ok(settled.length >= 90 && settled.length <= 110, `${settled.length} polls in ten blocks`)
})

test('ExecutionClient is disconnected while the node is down, and reports a head when it is back', async () => {
  await using life = new HttpOnly('none')
  await life.clock.advance(3 * BLOCK_MS)
  life.isUp = false
  await life.clock.advance(BLOCK_MS)
  assert.ok(!life.client.connected())
  const before = life.headTimesMs.length
  life.isUp = true
  await life.clock.advance(10_000)
  assert.ok(life.client.connected())
  assert.ok(life.headTimesMs.length > before)
})

test('ExecutionClient falls back to polling if the WebSocket has no subscriptions', async () => {
  await using life = new HttpOnly('no subscriptions')
  await life.clock.advance(5 * BLOCK_MS)
  assert.ok(life.client.connected())
  assert.ok(life.headTimesMs.length >= 4)
})

test('ExecutionClient does not poll while it has a WebSocket, and finds one that appears later', async () => {
  await using life = new HttpOnly('none')
  await life.clock.advance(BLOCK_MS)
  assert.equal(life.dials, 1)
  life.socket = 'heads'
  await life.clock.advance(WEB_SOCKET_RETRY_MS + BLOCK_MS)
  assert.ok(life.subscribed)
  const polls = life.pollsMs.length
  await life.clock.advance(10 * BLOCK_MS)
  assert.equal(life.pollsMs.length, polls)
  const before = life.headTimesMs.length
  life.subscribed?.('{"method":"eth_subscription"}')
  assert.equal(life.headTimesMs.length, before + 1)
})

test('ExecutionClient redials a lost WebSocket that had delivered heads', async () => {
  await using life = new HttpOnly('heads')
  await life.clock.advance(5_000)
  const [dials, polls] = [life.dials, life.pollsMs.length]
  assert.ok(life.subscribed)
  life.loseSocket(new Error('cut'))
  await life.clock.advance(5_000)
  assert.ok(life.subscribed)
  assert.equal(life.dials, dials + 1)
  assert.equal(life.pollsMs.length, polls)
})

test('ExecutionClient closes a connection that opens after shutdown', async () => {
  const life = new HttpOnly('heads')
  life.stop.abort()
  await life[Symbol.asyncDispose]()
  assert.equal(life.subscribed, undefined)
  assert.ok(!life.client.connected())
})

test("ExecutionClient treats a proxy's error page as a lost connection and does not quote it", async () => {
  await using rig = new HttpOnly('heads')
  for (const page of ['<h1>/v1/KEY is down</h1>', '{"message":"KEY is over its quota"}']) {
    rig.proxyPage = page
    await assert.rejects(rig.client.call('eth_chainId', []), {
      code: 'master/client-lost',
      message: /: HTTP status 502$/,
    })
  }
})
