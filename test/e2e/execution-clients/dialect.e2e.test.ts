/**
 * One dialect beside reth: a call gets geth's response whether its state is cold or warm, and with
 * `--lenient-params` every form of input that reth accepts gets the response of the canonical request.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import test from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { WebSocket } from 'ws'
import { toClientParams } from '#ethereum/rpc/dialect/client-params.ts'
import { canonicalParams } from '#ethereum/rpc/dialect/lenient-params.ts'
import { ambiguousRequests, environmentCode } from '#ethereum/rpc/dialect/testing/ambiguous-requests.ts'
import { lenientRequests } from '#ethereum/rpc/dialect/testing/lenient-requests.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { AttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { type JsonRpcResponse, post, result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { RETH_NEEDS, RETH_OR_STAND_IN, startRethRig } from './reth-rig.ts'

const HISTORY = 4
const word = (hex: string): string => hex.padStart(64, '0')

/** Init code that fails, and the other fields of its call. */
const FAILURES: Readonly<Record<string, readonly [code: string, fields?: object]>> = {
  'an empty revert': ['5f5ffd'],
  'a panic': [`634e487b7160e01b5f52601160045260245ffd`],
  'a revert with text that is not ABI-encoded': [`7f${word('6869')}5f526002601efd`],
  INVALID: ['fe'],
  'an undefined opcode': ['0c'],
  'an invalid jump': ['600156'],
  'a stack underflow': ['5001'],
  'a stack overflow': [`${'5f'.repeat(1_024)}`],
  'too little gas for memory': ['5f62ffffff52'],
  'a memory offset above 2^64': ['5f5f1952'],
  'return data out of bounds': ['60015f5f3e'],
  'code that starts with 0xef': ['60ef5f5360015ff3'],
  'too little gas to start': ['00', { gas: '0x5300' }],
  'a value above the balance': ['00', { value: `0x1${'0'.repeat(20)}` }],
  'a fee cap below the base fee': ['00', { maxFeePerGas: '0x1', maxPriorityFeePerGas: '0x1' }],
  'a gas price that the sender cannot pay': ['00', { gas: undefined, gasPrice: '0x9184e72a000' }],
}

test(`a cluster beside ${RETH_OR_STAND_IN} responds in geth's dialect`, {
  ...needs(...RETH_NEEDS),
  timeout: scaled(300_000),
}, async (t) => {
  const rig = await startRethRig({
    accounts: 200,
    slots: 300,
    seed: 'dialect',
    history: HISTORY,
    finalityLag: 2,
  })
  try {
    const cluster = await startAttached({
      client: `ipc:${rig.socket}`,
      more: ['--state', 'on-demand', '--replicas', '1', '--lenient-params'],
      isRight: async (url) =>
        Number(await result(url, 'eth_blockNumber')) === HISTORY &&
        (await rpcCall(url, 'txpool_status', [])).error === undefined,
      firstResponseMsMax: scaled(120_000),
    })
    try {
      await t.test("cold and warm calls fail with geth's error", () => compareFailures(rig, cluster.url))
      await t.test("the proof of an absent account is geth's", () => compareProofs(rig, cluster.url))
      await t.test("calls that execution clients read differently get geth's result", () =>
        compareAmbiguous(rig, cluster.url),
      )
      await t.test('lenient requests get the canonical response', () => compareLenient(rig, cluster.url))
      await t.test('a WebSocket accepts lenient requests', () => subscribeLeniently(rig, cluster.url))
    } finally {
      await cluster.stop()
    }
  } finally {
    await rig.stop()
  }
})

async function compareFailures({ world, twin }: AttachedRig, url: string): Promise<void> {
  let unused = 0
  const differences: string[] = []
  for (const method of ['eth_call', 'eth_estimateGas', 'eth_createAccessList', 'debug_traceCall'])
    for (const [name, [code, fields]] of Object.entries(FAILURES)) {
      // No earlier call has read the sender, or the account whose balance the code reads first.
      const input = `0x73${world.holder(unused++).slice(2)}31${code}`
      const call = { from: world.holder(unused++), input, gas: '0x30000', ...fields }
      const params = [call, 'latest', ...(method === 'debug_traceCall' ? [{ tracer: 'callTracer' }] : [])]
      const geth = await rpcCall(twin, method, params)
      for (const state of ['cold', 'warm']) {
        const ours = await rpcCall(url, method, params)
        if (!isDeepStrictEqual(ours, geth))
          differences.push(
            `${method}, ${name}, ${state}: ${JSON.stringify(ours)} instead of ${JSON.stringify(geth)}`,
          )
      }
    }
  assert.ok(differences.length === 0, differences.join('\n'))
}

async function compareProofs({ world, twin }: AttachedRig, url: string): Promise<void> {
  for (const address of [world.holder(world.holders), world.holder(0)]) {
    const params = [address, ['0x1'], 'latest']
    assert.deepEqual(await rpcCall(url, 'eth_getProof', params), await rpcCall(twin, 'eth_getProof', params))
  }
}

async function compareAmbiguous({ world, twin, client }: AttachedRig, url: string): Promise<void> {
  let unused = world.holders
  const cold = (): string => world.holder(--unused)
  const { hash } = (await result(twin, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }
  const requests = ambiguousRequests(cold, hash)
  for (const [method, given] of requests.filter(([name]) => /^eth_(call|get(StorageAt|Logs))$/.test(name)))
    assert.deepEqual(
      await rpcCall(client.node.http, method, toClientParams(method, given) as unknown[]),
      await rpcCall(twin, method, given),
      `the node's own response to ${JSON.stringify(given)}`,
    )
  const identity = `0x${'4'.padStart(40, '0')}`
  const gasPrice = `0x73${cold().slice(2)}313a5f5260205ff3`
  for (const [method, given] of [
    ...requests,
    ['eth_call', [{ from: cold(), input: gasPrice, maxPriorityFeePerGas: '0x0' }]],
    ['eth_call', [{ to: identity }, 'latest', { [identity]: { code: environmentCode(cold()) } }]],
    ['eth_getRawTransactionByBlockNumberAndIndex', ['0x1', '0xffff']],
    ['debug_getRawTransaction', [hash]],
    ['txpool_contentFrom', ['0x1']],
  ] as const)
    assert.deepEqual(
      await rpcCall(url, method, given),
      await rpcCall(twin, method, canonicalParams(method, given) as unknown[]),
      `${method} ${JSON.stringify(given)}`,
    )

  // A header is in the node's dialect, so beside reth it has a size.
  const header = ['eth_getHeaderByNumber', ['0x1']] as const
  assert.deepEqual(await rpcCall(url, ...header), await rpcCall(client.node.http, ...header))
}

async function compareLenient({ world, twin }: AttachedRig, url: string): Promise<void> {
  const { hash } = (await result(twin, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }
  const send = async (to: string, method: string, params: unknown): Promise<JsonRpcResponse> =>
    (await post(to, [{ jsonrpc: '2.0', id: 1, method, params }]))
      .json()
      .then((batch) => (batch as [JsonRpcResponse])[0])
  const expected = new Map<string, JsonRpcResponse>()
  let rejectedByGeth = 0
  const requests = lenientRequests({ address: world.holder(0), hash, number: HISTORY })
  for (const { method, form, canonical, lenient } of requests) {
    if (!expected.has(method)) expected.set(method, await send(url, method, canonical))
    const own = await send(url, method, lenient)
    const wanted = expected.get(method)
    // Each new filter has another id.
    if (methodOf(method)?.where === 'filter')
      assert.deepEqual(own.error, wanted?.error, `${method} with ${form}`)
    else assert.deepEqual(own, wanted, `${method} with ${form}`)
    if ((await send(twin, method, lenient)).error?.code === -32602) rejectedByGeth++
  }
  assert.ok(
    rejectedByGeth > requests.length / 2,
    `geth rejected ${rejectedByGeth} of ${requests.length} requests`,
  )
}

async function subscribeLeniently({ world }: AttachedRig, url: string): Promise<void> {
  const socket = new WebSocket(url.replace('http', 'ws'))
  try {
    await once(socket, 'open')
    const address = world.token.slice(2)
    const calls = [
      { method: 'eth_subscribe', params: { kind: 'logs', params: { address } } },
      { method: 'eth_getTransactionCount', params: { address, block_number: `0x0${HISTORY}` } },
    ]
    socket.send(JSON.stringify(calls.map((call, id) => ({ jsonrpc: '2.0', id, ...call }))))
    const [subscribed, nonce] = JSON.parse(String((await once(socket, 'message'))[0])) as JsonRpcResponse[]
    assert.deepEqual([typeof subscribed?.result, nonce?.result], ['string', '0x1'])
  } finally {
    socket.terminate()
  }
}
