import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import type { HttpClient } from '#base/io/net/http.ts'
import type { WebSocketClient, WebSocketConnection } from '#base/io/net/web-socket.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createWebSocketClient } from '#base/io/node/web-socket/client.ts'
import { CALLS_IN_FLIGHT_MAX } from '#master/client-limits.ts'
import { createExecutionClient } from './client.ts'
import { fetchWitness } from './fetch-witness.ts'

type Request = { id: number; method: string; params: unknown[] }

/** Creates a fake node that responds with the callback's result, or not at all if that is undefined. */
function simulatedClient(response: (request: Request) => unknown) {
  const sockets: { deliver(text: string): void; lose(cause?: Error): void }[] = []
  const seen: Request[] = []
  const webSocket: WebSocketClient = {
    async connect() {
      let onMessage = (_text: string): void => {}
      let onLost = (_cause: unknown): void => {}
      const connection: WebSocketConnection = {
        send(text) {
          const request = JSON.parse(text) as Request
          seen.push(request)
          const given = request.method === 'eth_subscribe' ? { result: '0x1' } : response(request)
          if (given !== undefined)
            queueMicrotask(() =>
              onMessage(JSON.stringify({ jsonrpc: '2.0', id: request.id, ...Object(given) })),
            )
        },
        onMessage: (handler) => {
          onMessage = handler
        },
        onLost: (handler) => {
          onLost = handler
        },
        close: () => {},
      }
      sockets.push({ deliver: (text) => onMessage(text), lose: (cause = new Error('cut')) => onLost(cause) })
      return connection
    },
  }
  return { webSocket, sockets, seen }
}

const noHttp: HttpClient = { request: () => assert.fail('no HTTP here') }

function running(response: (request: Request) => unknown, timeoutMs = 2_000) {
  const simulated = simulatedClient(response)
  const client = createExecutionClient(
    { url: 'ws://client', timeoutMs },
    {
      clock: createClock(),
      random: createRandom(),
      http: noHttp,
      webSocket: simulated.webSocket,
      log: silent,
    },
  )
  const stop = new AbortController()
  let headCount = 0
  let wake = (): void => {}
  const ended = client.run(() => {
    headCount++
    wake()
  }, stop.signal)
  const waitForHeads = async (count: number): Promise<void> => {
    while (headCount < count) await new Promise<void>((resolve) => (wake = resolve))
  }
  return {
    ...simulated,
    client,
    waitForHeads,
    async [Symbol.asyncDispose]() {
      stop.abort()
      await ended
    },
  }
}

test('ExecutionClient matches responses to calls and names the method in an error', async () => {
  await using incarnation = running(({ method }) =>
    method === 'good' ? { result: 7 } : { error: { code: -32000, message: 'no' } },
  )
  const { client, waitForHeads } = incarnation
  await waitForHeads(1)
  assert.deepEqual(await Promise.all([client.call('good', []), client.call('good', [])]), [7, 7])
  await assert.rejects(client.call('bad', []), { code: 'master/client-error', message: /rejected bad: no/ })
  assert.deepEqual(await client.request('bad', []), { error: { code: -32000, message: 'no' } })
})

test('ExecutionClient does not mistake a response for a notification, or a null error for an error', async () => {
  const error = { code: 3, message: 'execution reverted', data: 'eth_subscription' }
  await using incarnation = running(({ method }) =>
    method === 'good' ? { result: 7, error: null } : { error },
  )
  await incarnation.waitForHeads(1)
  assert.deepEqual(
    [await incarnation.client.request('bad', []), await incarnation.client.call('good', [])],
    [{ error }, 7],
  )
})

test('ExecutionClient keeps the digits of a large integer for forwarding', async () => {
  await using incarnation = running(() => undefined)
  await incarnation.waitForHeads(1)
  const outcome = incarnation.client.request('debug_chainConfig', [])
  await new Promise(setImmediate)
  const config = '{"chainId":1,"terminalTotalDifficulty":58750000000000000000000}'
  incarnation.sockets[0]?.deliver(`{"id":${incarnation.seen.at(-1)?.id},"result":${config}}`)
  assert.equal(JSON.stringify(((await outcome) as { exact?: unknown }).exact), config)
})

test('ExecutionClient times out a call without a response and releases its permit', async () => {
  await using incarnation = running(({ method }) => (method === 'good' ? { result: 1 } : undefined), 20)
  const { client, waitForHeads } = incarnation
  await waitForHeads(1)
  const silentCalls = Array.from({ length: CALLS_IN_FLIGHT_MAX }, () => client.call('silence', []))
  const queued = client.call('good', [])
  const outcomes = await Promise.allSettled(silentCalls)
  assert.ok(outcomes.every((o) => o.status === 'rejected' && o.reason.code === 'master/client-timeout'))
  assert.equal(await queued, 1)
})

test('ExecutionClient limits the number of calls in flight', async () => {
  await using incarnation = running(({ method }) => (method === 'good' ? undefined : { result: 1 }), 50)
  const { client, waitForHeads, seen } = incarnation
  await waitForHeads(1)
  const calls = Array.from({ length: CALLS_IN_FLIGHT_MAX + 5 }, () => client.call('good', []).catch(() => {}))
  await new Promise((later) => setImmediate(later))
  assert.equal(seen.filter(({ method }) => method === 'good').length, CALLS_IN_FLIGHT_MAX)
  await Promise.all(calls)
})

test('ExecutionClient calls onHead for each new head and each new connection', async () => {
  await using incarnation = running(() => undefined)
  const { waitForHeads, sockets } = incarnation
  await waitForHeads(1)
  sockets[0]?.deliver(
    '{"jsonrpc":"2.0","method":"eth_subscription","params":{"subscription":"0x1","result":{}}}',
  )
  await waitForHeads(2)
  sockets[0]?.lose()
  await waitForHeads(3)
  assert.equal(sockets.length, 2)
})

test('ExecutionClient fails calls in flight when the connection is lost, and sends later ones on the next', async () => {
  let quiet = true
  await using incarnation = running(() => (quiet ? undefined : { result: 2 }))
  const { client, waitForHeads, sockets } = incarnation
  await waitForHeads(1)
  const call = client.call('slow', [])
  const failed = assert.rejects(call, { code: 'master/client-lost' })
  await new Promise((later) => setImmediate(later))
  sockets[0]?.lose()
  await failed
  await assert.rejects(client.call('between', []), { code: 'master/client-lost' })
  quiet = false
  await waitForHeads(2)
  assert.equal(await client.call('again', []), 2)
})

test('after an oversized response, witnesses count as too large until the node has reconnected', async () => {
  await using incarnation = running(() => undefined)
  const witness = () => fetchWitness(incarnation.client, '0x01' as BlockHash)
  await incarnation.waitForHeads(1)
  const inFlight = [witness(), witness()]
  await new Promise((later) => setImmediate(later))
  incarnation.sockets[0]?.lose(new Fault('net/response-too-large', 'over the limit of 5 bytes'))
  for (const outcome of [...(await Promise.all(inFlight)), await witness()]) {
    assert('error' in outcome)
    assert.equal(outcome.error.code, -32003)
    assert.match(outcome.error.message, /limit of 5 bytes/)
  }
  assert.equal(incarnation.sockets.length, 1, 'it backs off before it reconnects')
  await incarnation.waitForHeads(2)
  const interrupted = assert.rejects(witness(), { code: 'master/client-lost' })
  await new Promise((later) => setImmediate(later))
  incarnation.sockets[1]?.lose()
  await interrupted
})

test('createExecutionClient rejects an unsupported URL scheme', () => {
  assert.throws(
    () =>
      createExecutionClient(
        { url: 'localhost:8545', timeoutMs: 1 },
        {
          clock: createClock(),
          random: createRandom(),
          http: noHttp,
          webSocket: simulatedClient(() => 0).webSocket,
          log: silent,
        },
      ),
    { code: 'master/client-url' },
  )
})

test('ExecutionClient keeps passwords and API keys in its URL out of logs and errors', async () => {
  for (const scheme of ['http', 'ws']) {
    const logged: unknown[] = []
    const record: Logger['info'] = (...words) => logged.push(words)
    const http = createHttpClient()
    const client = createExecutionClient(
      { url: `${scheme}://me:SECRET@127.0.0.1:1/SECRET`, timeoutMs: 1_000 },
      {
        clock: createClock(),
        random: createRandom(),
        http,
        webSocket: createWebSocketClient(),
        log: { ...silent, debug: record, info: record, warn: record, error: record },
      },
    )
    const stop = new AbortController()
    const ended = client.run(() => {}, stop.signal)
    await assert.rejects(client.call('eth_chainId', []), (error) => logged.push(messageOf(error)) > 0)
    while (client.disconnectReason?.() === undefined) await createClock().sleep(5)
    stop.abort()
    await ended
    http.close()
    const all = JSON.stringify([logged, client.disconnectReason?.()])
    assert.match(all, /:\/\/••••@127\.0\.0\.1:1/)
    assert.doesNotMatch(all, /SECRET/)
  }
})

test('ExecutionClient sends only allowlisted methods over IPC', async () => {
  const { webSocket, seen } = simulatedClient(() => ({ result: 1 }))
  const client = createExecutionClient(
    { url: 'ipc:/data/geth.ipc', timeoutMs: 2_000 },
    { clock: createClock(), random: createRandom(), http: noHttp, webSocket, log: silent },
  )
  const stop = new AbortController()
  const { promise: connected, resolve: onHead } = Promise.withResolvers<void>()
  const ended = client.run(() => onHead(), stop.signal)
  await connected
  assert.equal(await client.call('eth_getBalance', []), 1)
  for (const method of ['miner_stop', 'debug_chaindbCompact', 'engine_forkchoiceUpdatedV3'])
    await assert.rejects(client.request(method, []), /only allowlisted methods/)
  assert.deepEqual(
    seen.map(({ method }) => method),
    ['eth_subscribe', 'eth_getBalance'],
  )
  stop.abort()
  await ended
})
