/**
 * Whatever geth completes for a busy caller, a gateway completes. The callers pipeline, pause, cancel and reconnect.
 * Nothing is asserted about time, and the timeouts of both servers are raised. `DROVER_TEST_SEEDS` draws other callers.
 */
import assert from 'node:assert/strict'
import { setMaxListeners } from 'node:events'
import { test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { startCluster, UNCACHED } from '#test/support/cluster.ts'
import { type JsonRpcResponse, result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { type Call, type Caller, drawCallers, ECHO, echoCall, TRANSPORTS } from './draw.ts'
import { type Endpoint, play } from './visit.ts'

const SEED = process.env['DROVER_TEST_SEEDS'] ?? '1'
/** The time after which the callers of one step count as stuck. */
const STUCK_MS = 120_000
const PATIENT = ['--request-timeout', '5m']

test('a gateway completes what geth completes for busy callers', {
  ...needs('geth'),
  timeout: scaled(900_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const net = await Devnet.start({ alloc: { [ECHO.address]: { balance: '0x0', code: ECHO.code } }, nodes: 0 })
  stack.defer(() => net.stop())
  const node = await net.addNode({ kind: 'archive', args: ['--rpc.evmtimeout', '5m'] })
  await net.produce()
  const cluster = await startCluster({
    client: node.webSocket,
    genesisFile: net.genesisFile,
    isFromGenesis: true,
    replicas: 1,
    gatewayOptions: [...UNCACHED.gatewayOptions, ...PATIENT],
    replicaOptions: [...PATIENT, '--rpc-evm-timeout', '60s'],
  })
  stack.defer(() => cluster.stop())
  const { url } = cluster.gateway
  const gateway = { http: url, webSocket: url.replace('http', 'ws') }
  await waitFor(
    'the first block',
    60_000,
    async () => (await result(url, 'eth_blockNumber')) === '0x1' || undefined,
  )

  await t.test(`drawn callers get the same results (DROVER_TEST_SEEDS=${SEED})`, async (t) => {
    const callers = drawCallers(createPrng(SEED))
    const expected = await playAll(node, callers)
    const actual = await playAll(gateway, callers)

    const compared = new Map(TRANSPORTS.map((transport) => [transport, 0]))
    for (const [i, { transport }] of callers.entries())
      for (const [key, response] of expected[i] ?? []) {
        if (!('result' in response)) continue
        assert.deepEqual(actual[i]?.get(key), response, `caller ${i} over ${transport}, ${key}`)
        compared.set(transport, (compared.get(transport) ?? 0) + 1)
      }

    t.diagnostic(`compared: ${JSON.stringify([...compared])}`)
    for (const [transport, count] of compared)
      assert.ok(count > 0, `geth completed nothing over ${transport}`)
  })

  await t.test(
    'a WebSocket that writes 3,000 calls of 10 kB before it reads gets their results',
    async () => {
      const calls = Array.from({ length: 3_000 }, (_, id) => echoCall(id, 5_000, 5_000))
      const responses = await overOneWebSocket(gateway, calls)
      const isEcho = ({ id, result }: JsonRpcResponse): boolean =>
        result === (calls[Number(id)]?.params[0] as { data: string } | undefined)?.data
      assert.equal(responses.filter(isEcho).length, calls.length)
    },
  )

  for (const [method, count, ...name] of [
    ['eth_subscribe', 420, 'logs'],
    ['eth_newFilter', 600],
  ] as const)
    await t.test(`${count} calls of ${method} with 1,000 addresses each get their ids`, async () => {
      const calls = Array.from({ length: count }, (_, id): Call => {
        const address = Array.from(
          { length: 1_000 },
          (_, i) => `0x${String(1_000 * id + i).padStart(40, '0')}`,
        )
        return { jsonrpc: '2.0', id, method, params: [...name, { address }] }
      })
      const responses = await overOneWebSocket(gateway, calls)
      assert.equal(
        responses.find(({ error }) => error !== undefined),
        undefined,
      )
      assert.equal(new Set(responses.map(({ result }) => result)).size, count)
    })
})

/** Plays all callers at once, and returns the responses that each has received, by visit and id. */
function playAll(endpoint: Endpoint, callers: readonly Caller[]): Promise<Map<string, JsonRpcResponse>[]> {
  const signal = AbortSignal.timeout(scaled(STUCK_MS))
  setMaxListeners(0, signal)

  return Promise.all(
    callers.map(async ({ transport, visits }) => {
      const responses = new Map<string, JsonRpcResponse>()
      for (const [i, visit] of visits.entries()) {
        if (signal.aborted) break
        for (const [id, response] of await play(endpoint, { transport, visit }, signal))
          responses.set(`visit ${i}, id ${String(id)}`, response)
      }
      return responses
    }),
  )
}

async function overOneWebSocket(endpoint: Endpoint, calls: readonly Call[]): Promise<JsonRpcResponse[]> {
  const requests = calls.map((body) => ({ body, isCancelled: false }))
  const visits = [{ requests, pauseMs: 0, isAbandoned: false }]
  const [responses] = await playAll(endpoint, [{ transport: 'WebSocket', visits }])
  return [...(responses?.values() ?? [])]
}
