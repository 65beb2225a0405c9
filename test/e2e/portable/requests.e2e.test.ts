/** Requests through a gateway beside a pruning geth whose rules are hidden: traces of calls, fills, and old blocks. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { assemble, hexOf } from '#ethereum/evm/portable/assemble.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { Devnet, toHex } from '#test/e2e/geth/devnet.ts'
import { callData, contract, fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { type JsonRpcResponse, result, rpcCall } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { attach, untilServed } from './cluster.ts'

const WAIT_MS = 60_000
const RETRY_CODE = -32005
/** geth keeps the state of 128 blocks. */
const PRUNED_DEPTH = 140

const USER = new Wallet('portable requests')
const TOKEN = addressOf('token')
const PREDEPLOY: Hex = '0x4200000000000000000000000000000000000006'
/** It passes 100,000 bytes to a subcall 200 times. */
const VERBOSE = addressOf('verbose')
const READS_NUMBER = addressOf('number')

const deployed = (code: Hex) => ({ balance: '0x0', nonce: '0x1', code }) as const
const ALLOC = {
  ...fund(USER),
  [TOKEN]: deployed(contract('Token').runtime),
  [PREDEPLOY]: deployed(contract('Token').runtime),
  [VERBOSE]: deployed(assemble('200 :loop 0 0 100000 0 0 4 GAS CALL POP 1 SWAP1 SUB DUP1 @loop JUMPI')),
  [READS_NUMBER]: deployed(assemble('NUMBER 0 MSTORE 32 0 RETURN')),
}

const balanceOf = (to: Hex) => ({ to, data: callData('Token', 'balanceOf', [USER.address]) })
const MINT = { from: USER.address, to: TOKEN, data: callData('Token', 'mint', [USER.address, 5n]) }

test('requests that need a portable call work without rules', {
  ...needs('geth'),
  timeout: scaled(300_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const net = stack.adopt(await Devnet.start({ alloc: ALLOC }), (one) => one.stop())
  const geth = await net.addNode({ kind: 'ordinary', args: ['--http.api', 'eth,debug,trace'] })
  await net.produce({ txs: [await USER.call('Token', PREDEPLOY, 'mint', [USER.address, 7n])] })

  const options = {
    client: `ipc:${geth.ipc}`,
    http: geth.http,
    genesisFile: net.genesisFile,
    rules: 'hidden',
  } as const
  const endpoints = await attach(options, stack)
  await net.produce({})
  const block = toHex(await untilServed(endpoints))

  /** Repeats a request for as long as its caller is told to. */
  const send = (method: string, params: unknown[]) =>
    waitFor(`a final response to ${method}`, WAIT_MS, async () => {
      const request = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
      const { headers, body } = await postRaw(endpoints.gateway, request)
      const response: JsonRpcResponse = JSON.parse(body.toString())
      const isLocal = !('x-drover-forwarded' in headers)
      return response.error?.code === RETRY_CODE ? undefined : { ...response, isLocal }
    })

  await t.test("the trace of a small call equals the node's", async () => {
    const tracers = [
      { tracer: 'callTracer', tracerConfig: { withLog: true } },
      { tracer: 'erc7562Tracer' },
      { tracer: 'prestateTracer', tracerConfig: { diffMode: true } },
      { tracer: 'callTracer', stateOverrides: { [USER.address]: { balance: '0x1' } } },
    ]
    const requests: [string, unknown[]][] = [
      ...tracers.map((tracer): [string, unknown[]] => ['debug_traceCall', [MINT, 'latest', tracer]]),
      ['trace_call', [MINT, ['trace', 'stateDiff'], 'latest']],
      [
        'trace_callMany',
        [
          [
            [MINT, ['trace']],
            [balanceOf(TOKEN), ['trace']],
          ],
          'latest',
        ],
      ],
    ]

    for (const [method, params] of requests) {
      const { result: traced, error } = await send(method, params)
      assert.deepEqual(
        { traced, error },
        { traced: await result(geth.http, method, params), error: undefined },
      )
    }
  })

  await t.test('a trace that would be large is refused, with the setting that allows it', async () => {
    const { error } = await send('debug_traceCall', [{ to: VERBOSE }, 'latest', { tracer: 'callTracer' }])
    assert.match(String(error?.message), /--forward-methods unboundedCalls/)
  })

  await t.test('a block override that only the node may know makes no call or trace portable', async () => {
    const call = balanceOf(TOKEN)
    const block = { unknownField: '0x1' }
    for (const method of ['eth_call', 'eth_estimateGas']) {
      assert.equal((await send(method, [call, 'latest', {}, block])).isLocal, false, method)
    }

    const traces: [string, unknown[]][] = [
      ['debug_traceCall', [call, 'latest', { tracer: 'erc7562Tracer', BlockOverrides: block }]],
      ['trace_call', [call, ['trace'], 'latest', {}, block]],
      ['trace_callMany', [[[call, ['trace']]], 'latest', {}, block]],
    ]
    for (const [method, params] of traces) {
      const { error } = await send(method, params)
      assert.match(String(error?.message), /--forward-methods unboundedCalls/, method)
    }
  })

  await t.test("a method that the node lacks gets the node's error", async () => {
    const params = [[{ transactions: [MINT] }], { blockNumber: 'latest' }]
    const { error } = await rpcCall(geth.http, 'eth_callMany', params)
    assert.equal(error?.code, -32601)
    assert.deepEqual((await send('eth_callMany', params)).error, error)
  })

  await t.test("a filled transaction and an estimate equal the node's, and stay off it", async () => {
    const fees = { maxFeePerGas: '0xb2d05e00', maxPriorityFeePerGas: '0x1' }
    const requests = [
      ['eth_estimateGas', { ...MINT, ...fees }],
      ['eth_fillTransaction', { ...MINT, ...fees, nonce: '0x1' }],
      ['eth_fillTransaction', { from: USER.address, to: addressOf('nobody'), value: '0x9', nonce: '0x1' }],
    ] as const

    for (const [method, call] of requests) {
      const local = await waitFor(`${method} to stay local`, WAIT_MS, async () => {
        const response = await send(method, [call])
        return response.isLocal ? response : undefined
      })
      assert.deepEqual(local.result, await result(geth.http, method, [call]))
    }
  })

  await t.test('a contract that a call creates has its overridden storage', async () => {
    // The factory deploys its input with CREATE2 and calls the result, which returns its slot 0.
    const call = {
      to: '0x7a3c91e05bd2468f1c09e7b3a5d4f6028c1be937',
      data: '0x675f545f5260205ff35f5260086018f3',
    }
    const overrides = {
      [call.to]: { code: '0x365f5f3760205f5f5f5f5f365f5ff55af160205ff3' },
      '0xcaae5e618f6f66a93bd5cfc6a649ed8162f309af': { stateDiff: { [`0x${hexOf(0)}`]: `0x${hexOf(42)}` } },
    }
    const params = [call, block, overrides]
    assert.equal(Number(await result(geth.http, 'eth_call', params)), 42)

    const results = new Set<number>()
    await waitFor('the call to stay local', WAIT_MS, async () => {
      const response = await send('eth_call', params)
      results.add(Number(response.result))
      return response.isLocal || undefined
    })
    assert.deepEqual([...results], [42])
  })

  await t.test('the node supplies only the nonce of a transaction that has none', async () => {
    const request = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_fillTransaction', params: [MINT] })
    const { body } = await waitFor('a replica to fill it', WAIT_MS, async () => {
      const response = await postRaw(endpoints.gateway, request, { headers: { 'x-drover-explain': '1' } })
      const explanation = String(response.headers['x-drover-explain'])
      assert.match(explanation, /eth_getTransactionCount to the node/)
      return /eth_fillTransaction to the node/.test(explanation) ? undefined : response
    })
    assert.deepEqual(
      JSON.parse(body.toString()).result,
      await result(geth.http, 'eth_fillTransaction', [MINT]),
    )
  })

  await t.test('the first call of a function is served at a block that the node has pruned', async () => {
    const calls = [balanceOf(PREDEPLOY), { to: READS_NUMBER }]
    const expected = await Promise.all(calls.map((call) => result(geth.http, 'eth_call', [call, block])))

    for (let i = 0; i < PRUNED_DEPTH; i++) await net.produce({})
    await untilServed(endpoints)
    assert.ok((await rpcCall(geth.http, 'eth_call', [calls[0], block])).error, 'the node still has the state')

    for (const [i, call] of calls.entries())
      assert.partialDeepStrictEqual(await send('eth_call', [call, block]), {
        result: expected[i],
        isLocal: true,
      })
  })
})
