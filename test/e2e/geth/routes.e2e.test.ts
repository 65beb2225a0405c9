/** Calls from before the feed, beside a pruning geth and an archive upstream: a response does not depend on its route. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import test from 'node:test'
import type { Hex } from '#base/lib/bytes.ts'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { untilServed } from '#test/e2e/portable/cluster.ts'
import { startCluster, UNCACHED } from '#test/support/cluster.ts'
import { type JsonRpcResponse, post, result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { scaled } from '#test/support/wait.ts'
import { Devnet, toHex } from './devnet.ts'
import { callData, contract, fund, Wallet } from './wallet.ts'

/** geth keeps the state of 128 blocks. */
const HISTORY_BLOCKS = 140
const PRUNED = toHex(5)
/** The node has its state, and the feed starts later, 64 blocks below the head. */
const BEFORE_FEED = toHex(40)
const LOGS_PER_BLOCK = 10_000
const LOG_BLOCKS = 8
const CALL_TRACER = { tracer: 'callTracer' }

const USER = new Wallet('routes')
const TOKEN = addressOf('token')
const EMITTER = addressOf('emitter')
/** It passes its input on to the token. */
const ROUTER = addressOf('router')

const deployed = (code: Hex) => ({ balance: '0x0', nonce: '0x1', code }) as const
const repeated = (count: number, body: string) =>
  assemble(`${count} :loop ${body} 1 SWAP1 SUB DUP1 @loop JUMPI`)
const ALLOC = {
  ...fund(USER),
  [TOKEN]: deployed(contract('Token').runtime),
  [EMITTER]: deployed(repeated(LOGS_PER_BLOCK, '128 0 LOG0')),
  [ROUTER]: deployed(assemble(`CALLDATASIZE 0 0 CALLDATACOPY 0 0 CALLDATASIZE 0 0 ${TOKEN} GAS CALL`)),
}
const MINT = { from: USER.address, to: ROUTER, data: callData('Token', 'mint', [USER.address, 5n]) }

/** Calls whose traces count as more than 32 MiB, each for another reason. */
const VERBOSE = {
  inputs: { data: repeated(300, `0 0 100000 0 0 ${addressOf('nobody')} 0 CALL POP`) },
  'inputs of a precompile': { data: repeated(300, '0 0 100000 0 0 4 0 CALL POP') },
  outputs: { data: repeated(300, `0 0 0 0 0 ${ROUTER} GAS CALL POP`) },
  frames: { data: repeated(100_000, `0 0 0 0 ${addressOf('nobody')} 0 STATICCALL POP`) },
}
const RETURNS_100_KB = { [ROUTER]: { code: assemble('100000 0 RETURN') } }

/** Starts an upstream that passes each call on to the node at `target.url`. */
async function startUpstream(target: { url: string }) {
  const passOn = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const passed = await post(target.url, JSON.parse(await text(request)))
    response.setHeader('content-type', 'application/json').end(await passed.text())
  }
  const server = createServer((request, response) => void passOn(request, response))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { server, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
}

test('a gateway responds like the node that has the data', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const net = stack.adopt(await Devnet.start({ alloc: ALLOC, nodes: 0 }), (one) => one.stop())
  const args = ['--http.api', 'eth,debug,trace,testing']
  const archive = await net.addNode({ args })
  const geth = await net.addNode({ kind: 'ordinary', args })

  const emitLogs = async (): Promise<void> => {
    for (let i = 0; i < LOG_BLOCKS; i++)
      await net.produce({ txs: [await USER.sign({ to: EMITTER, gas: 16_000_000n })] })
  }
  await emitLogs()
  for (let i = LOG_BLOCKS; i < HISTORY_BLOCKS; i++) await net.produce({})

  const target = { url: archive.http }
  const upstream = await startUpstream(target)
  stack.defer(() => upstream.server.close().closeAllConnections())
  const cluster = await startCluster({
    client: `ipc:${geth.ipc}`,
    genesisFile: net.genesisFile,
    replicas: 1,
    gatewayOptions: [...UNCACHED.gatewayOptions, '--upstreams', upstream.url],
  })
  stack.defer(() => cluster.stop())
  const { url } = cluster.gateway
  await untilLinked(url)
  await net.produce({})
  await untilServed({ gateway: url, node: geth.http })

  const outcomeAt = async (at: string, method: string, params: readonly unknown[]) => {
    const { result, error } = await rpcCall(at, method, [...params])
    return { result, error }
  }

  for (const [source, block] of [
    ['the node', BEFORE_FEED],
    ['an archive upstream', PRUNED],
  ] as const) {
    await t.test(
      `an everyday trace of a call at a block that only ${source} has gets its response`,
      async () => {
        for (const [call, options, field] of [
          [MINT, CALL_TRACER, 'result'],
          [MINT, { ...CALL_TRACER, tracerConfig: { withLog: true } }, 'result'],
          [MINT, { tracer: 'flatCallTracer' }, 'result'],
          [MINT, { tracer: 'prestateTracer', tracerConfig: { diffMode: true } }, 'result'],
          [MINT, { tracer: 'muxTracer', tracerConfig: { callTracer: {}, '4byteTracer': {} } }, 'result'],
          [MINT, { tracer: 'parityTracer', tracerConfig: { stateDiff: true } }, 'result'],
          [{ data: '0xfe' }, CALL_TRACER, 'result'],
          [{ ...MINT, from: TOKEN, value: '0x1' }, CALL_TRACER, 'error'],
        ] as const) {
          const params = [call, block, options]
          const expected = await outcomeAt(archive.http, 'debug_traceCall', params)
          assert.ok(expected[field], JSON.stringify(expected))
          assert.deepEqual(await outcomeAt(url, 'debug_traceCall', params), expected)
        }
      },
    )

    await t.test(`a trace_call at a block that only ${source} has gets its response`, async () => {
      for (const [call, field] of [
        [MINT, 'result'],
        [{ ...MINT, from: TOKEN, value: '0x1' }, 'error'],
      ] as const) {
        const params = [call, ['trace', 'stateDiff'], block]
        const expected = await outcomeAt(archive.http, 'trace_call', params)
        assert.ok(expected[field], JSON.stringify(expected))
        assert.deepEqual(await outcomeAt(url, 'trace_call', params), expected)
      }
    })

    await t.test(`${source} is the source of such a trace`, async () => {
      const call = { jsonrpc: '2.0', id: 1, method: 'debug_traceCall', params: [MINT, block, CALL_TRACER] }
      const forwarded = (await post(url, call)).headers.get('x-drover-forwarded')
      assert.deepEqual([forwarded !== null, forwarded === 'upstream'], [true, block === PRUNED])
    })

    await t.test(`${source} is not asked for a large trace`, async () => {
      for (const [name, call] of Object.entries(VERBOSE)) {
        const params = [call, block, { ...CALL_TRACER, stateOverrides: RETURNS_100_KB }]
        const { error } = await rpcCall(url, 'debug_traceCall', params)
        assert.match(String(error?.message), /--forward-methods unboundedCalls/, `${name}: ${error?.message}`)
      }
    })
  }

  await t.test("a call whose state no source has gets geth's error, even if it is unbounded", async () => {
    target.url = geth.http
    const { hash, transactions } = (await result(geth.http, 'eth_getBlockByNumber', [PRUNED, false])) as {
      hash: Hex
      transactions: [Hex]
    }
    const reserved = { stateOverrides: { [`0x${'00'.repeat(19)}01`]: { code: '0x00' } } }

    for (const [method, ...params] of [
      ['debug_traceCall', MINT, PRUNED, CALL_TRACER],
      ['debug_traceCall', MINT, hash, { tracer: 'erc7562Tracer' }],
      ['trace_call', MINT, ['trace'], PRUNED],
      ['trace_callMany', [[MINT, ['trace']]], PRUNED],
      ['trace_replayTransaction', transactions[0], ['vmTrace']],
      ['trace_replayBlockTransactions', PRUNED, ['vmTrace']],
      ['eth_simulateV1', { blockStateCalls: [reserved] }, PRUNED],
    ] as const) {
      const expected = await outcomeAt(geth.http, method, params)
      assert.match(String(expected.error?.message), /state .*not available/, method)
      assert.deepEqual(await outcomeAt(url, method, params), expected, method)
    }
  })

  await t.test("a log query that ends in the replica's blocks returns parts of any size", async () => {
    const expected: unknown[] = []
    /** Adds geth's logs block by block, because a busy geth stops writing a large response. */
    const expectLogsFrom = async (first: number): Promise<void> => {
      for (let number = first; number < first + LOG_BLOCKS; number++) {
        const filter = { fromBlock: toHex(number), toBlock: toHex(number) }
        expected.push(await result(geth.http, 'eth_getLogs', [filter]))
      }
    }
    const assertLogs = async (body: unknown, blocks: number): Promise<void> => {
      const [{ result: logs, error }] = [await (await post(url, body)).json()].flat() as [JsonRpcResponse]
      assert.deepEqual([error, (logs as unknown[] | undefined)?.length], [undefined, blocks * LOGS_PER_BLOCK])
      assert.ok(JSON.stringify(logs) === JSON.stringify(expected.flat()), "the logs differ from geth's")
    }
    const call = { jsonrpc: '2.0', id: 1, method: 'eth_getLogs', params: [{ fromBlock: '0x1' }] }

    // Only the node's part is streamed.
    await expectLogsFrom(1)
    await assertLogs(call, LOG_BLOCKS)

    // Both parts are, and count as one response of a batch.
    await emitLogs()
    const head = await untilServed({ gateway: url, node: geth.http })
    await expectLogsFrom(head - LOG_BLOCKS + 1)
    await assertLogs([call], 2 * LOG_BLOCKS)
  })
})
