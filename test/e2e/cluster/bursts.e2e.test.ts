/**
 * A burst of calls waits instead of failing: over each transport, for light and heavy methods, at a gateway and
 * at a replica. The processes run with their default limits, except for the timeouts, which a busy machine exceeds.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import test from 'node:test'
import { JsonRpcProvider, WebSocketProvider } from 'ethers'
import { WebSocket } from 'ws'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { parseResponses } from '#base/io/testing/raw-http.ts'
import { UNCACHED } from '#test/support/cluster.ts'
import { type JsonRpcResponse, post, result } from '#test/support/json-rpc.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'
import { needs } from '#test/support/prerequisites.ts'
import { openRig } from './rig.ts'

const BURST = 5_000
/** As many calls as ethers puts into one batch. */
const BATCH = 100
const PATIENT = ['--request-timeout', '5m']
/** Creation code that returns 42. */
const CALL = { data: '0x602a5f5260205ff3' }
const ANSWER = `0x${'2a'.padStart(64, '0')}`
const CALLS = {
  eth_getCode: { params: [DEV_ACCOUNTS[0], 'latest'], expected: '"0x"' },
  eth_call: { params: [CALL, 'latest'], expected: ANSWER },
  debug_traceCall: { params: [CALL, 'latest', { tracer: 'callTracer', timeout: '5m' }], expected: ANSWER },
}

/** Calls that take other paths: to a master, and to the filter records on the replicas. */
const ELSEWHERE = {
  eth_getTransactionCount: (id: number) => [`0x${String(id).padStart(40, '0')}`, 'pending'],
  eth_newBlockFilter: () => [],
}

type Send = (url: URL, calls: readonly object[]) => Promise<readonly JsonRpcResponse[]>

const TRANSPORTS: Record<string, Send> = {
  async 'on one WebSocket'(url, calls) {
    const socket = new WebSocket(`ws://${url.host}`)
    await once(socket, 'open')
    const responses: JsonRpcResponse[] = []
    socket.on('message', (data: Buffer) => {
      if (responses.push(JSON.parse(data.toString())) === calls.length) socket.close()
    })
    for (const call of calls) socket.send(JSON.stringify(call))
    await once(socket, 'close')
    return responses
  },
  'on a connection each': async (url, calls) =>
    (await Promise.all(calls.map((call) => pipeline(url, [call])))).flat(),
  'pipelined on one connection': pipeline,
  'in batches': inBatches,
}

test('bursts of calls are answered in full', needs('anvil'), async (t) => {
  const rig = await openRig({
    blockTimeMs: 1_000,
    replicas: 1,
    gatewayOptions: [...UNCACHED.gatewayOptions, ...PATIENT],
    replicaOptions: [...PATIENT, '--rpc-evm-timeout', '60s'],
  })
  t.after(() => rig.close())
  const { gateway, replicas } = rig.cluster
  for (const [name, { url }] of Object.entries({ gateway, replica: replicas[0] ?? assert.fail() })) {
    await waitFor(`the first block at the ${name}`, 60_000, async () =>
      Number(await result(url, 'eth_blockNumber')) > 0 ? true : undefined,
    )
    for (const [method, { params, expected }] of Object.entries(CALLS))
      for (const [how, send] of Object.entries(TRANSPORTS)) {
        if (sized(method === 'eth_call', false)) continue // ethers sends these below
        // The reduced size still exceeds a caller's slots.
        const length = method === 'eth_getCode' && how === 'on one WebSocket' ? BURST : sized(600, BURST)
        await t.test(`the ${name} answers ${length} calls of ${method} ${how}`, async () => {
          const calls = Array.from({ length }, (_, id) => ({ jsonrpc: '2.0', id, method, params }))
          const responses = await send(new URL(url), calls)
          const wrong = responses.filter((one) => !JSON.stringify(one.result ?? null).includes(expected))
          assert.deepEqual(wrong.slice(0, 3), [], `${wrong.length} calls failed`)
          assert.equal(new Set(responses.map(({ id }) => id)).size, length)
        })
      }
    await t.test(`the ${name} answers Promise.all over 1,000 calls of ethers`, async () => {
      for (const provider of [new JsonRpcProvider(url), new WebSocketProvider(url.replace('http', 'ws'))])
        try {
          // Each call differs, because ethers merges identical ones.
          const calls = Array.from({ length: 1_000 }, (_, i) =>
            provider.call({ ...CALL, gasLimit: 100_000 + i }),
          )
          assert.deepEqual([...new Set(await Promise.all(calls))], [ANSWER])
        } finally {
          await provider.destroy()
        }
    })
    if (name === 'gateway')
      for (const [method, params] of Object.entries(ELSEWHERE))
        await t.test(`the gateway answers a burst of ${method} in batches`, async () => {
          const calls = Array.from({ length: sized(600, 2 * BURST) }, (_, id) => ({
            jsonrpc: '2.0',
            id,
            method,
            params: params(id),
          }))
          const failed = (await inBatches(new URL(url), calls)).filter((one) => !('result' in one))
          assert.deepEqual(failed.slice(0, 3), [], `${failed.length} calls failed`)
        })
    await t.test(`the ${name} answers more large bodies than fit its memory limit for them`, async () => {
      const body = { jsonrpc: '2.0', id: 1, method: 'eth_getCode', params: CALLS.eth_getCode.params }
      const padded = { ...body, padding: 'x'.repeat(1024 * 1024) }
      const responses = Array.from({ length: sized(24, 200) }, async () => (await post(url, padded)).json())
      for (const response of await Promise.all(responses))
        assert.deepEqual(response, { jsonrpc: '2.0', id: 1, result: '0x' })
    })
  }
})

/** Writes all calls to one new connection at once, and reads until the server closes it. */
async function pipeline({ hostname, port }: URL, calls: readonly object[]): Promise<JsonRpcResponse[]> {
  const requests = calls.map((call, i) => {
    const body = JSON.stringify(call)
    const last = i === calls.length - 1 ? 'Connection: close\r\n' : ''
    return `POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n${last}\r\n${body}`
  })
  const socket = connect({ host: hostname, port: Number(port) })
  socket.write(requests.join(''))
  return parseResponses(await text(socket)).map(({ body }) => JSON.parse(body))
}

async function inBatches(url: URL, calls: readonly object[]): Promise<JsonRpcResponse[]> {
  const batches = Array.from({ length: calls.length / BATCH }, (_, i) =>
    calls.slice(i * BATCH, (i + 1) * BATCH),
  )
  const responses = batches.map(
    async (batch) => (await post(url.href, batch)).json() as Promise<JsonRpcResponse[]>,
  )
  return (await Promise.all(responses)).flat()
}
