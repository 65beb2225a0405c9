/**
 * A cluster on a real geth, behind a proxy that adds what a node with flashblocks has: results at `pending`, receipts
 * before their block, and subscriptions of its own.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import test from 'node:test'
import { keccak256, toHex } from 'viem'
import { WebSocket } from 'ws'
import { examineClient } from '#cli/doctor/examine.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { signatureOf, type TypeName } from '#ethereum/rpc/methods/signature.ts'
import { Devnet, type Hex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { type Connection, startRpcServer } from '#test/support/rpc-server.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000
const user = new Wallet('flashblocks')
const PENDING_RANGE = { fromBlock: 'latest', toBlock: 'pending' }
/** A notification of `pendingLogs`, as Base's node has sent it. */
const PENDING_LOG = {
  address: '0x00000000000000000000000000000000000a0001',
  topics: [
    '0x8c5be1e5ebec7d5bd14f71427d1e84f3dd0314c0f7b2291e5b200ac8c7c3b925',
    '0x00000000000000000000000050748f03a458c538df5ee231caac25d0f2cde5ab',
    '0x000000000000000000000000000000000000000000000000000000000000b016',
  ],
  data: `0x${'00'.repeat(32)}`,
  blockHash: `0x${'00'.repeat(32)}`,
  blockNumber: '0xe',
  blockTimestamp: '0x6b3c161d',
  transactionHash: '0xf3a07d0dd659df87d8643c1ae4973a9db97a4f709b020bfe50723f5c5be34b5a',
  transactionIndex: '0x4',
  logIndex: '0x2',
  removed: false,
}
const SAMPLES: Partial<Record<TypeName, unknown>> = {
  address: user.address, block: 'pending', number: 'pending', filter: PENDING_RANGE, traceFilter: PENDING_RANGE, boolean: false,
  call: {}, quantity: '0x1', slot: '0x0',
} // biome-ignore format: one table
const OBJECTS: Readonly<Record<string, unknown>> = {
  slots: { [user.address]: [`0x${'00'.repeat(32)}`] },
  simulation: { blockStateCalls: [{}] },
}

test('flashblocks are passed through', { ...needs('geth'), timeout: scaled(400_000) }, async (t) => {
  await using stack = new AsyncDisposableStack()
  const net = stack.adopt(await Devnet.start({ alloc: fund(user) }), (one) => one.stop())
  const geth = net.nodes[0] ?? assert.fail()
  const node = stack.adopt(await startFlashblocksNode(geth.http), (one) => one.stop())
  await net.produce()
  const cluster = await startCluster({
    client: node.url,
    genesisFile: net.genesisFile,
    replicas: 1,
    gatewayOptions: ['--preconfirmations', '--forward-methods', 'unboundedCalls'],
  })
  stack.defer(cluster.stop)
  const { url } = cluster.gateway
  await waitFor(
    'block 1',
    WAIT_MS,
    async () => (await result(url, 'eth_blockNumber', [])) === '0x1' || undefined,
  )

  await t.test('every method that takes a block gets the newest flashblock at pending', async () => {
    const stale = []
    for (const [method, params] of callsAtPending())
      for (let i = 0; i < 3; i++) {
        const expected = `0x${(++node.flashblock).toString(16)}`
        const response = await rpcCall(url, method, params)
        if (response.result !== expected) stale.push([method, response])
      }
    assert.deepEqual(stale, [])
  })

  await t.test('a receipt comes before its block, and then from that block', async () => {
    const raw = await user.sign({ to: user.address })
    const hash = keccak256(raw)
    assert.equal(await result(url, 'eth_getTransactionReceipt', [hash]), null)
    assert.deepEqual(await result(url, 'eth_sendRawTransactionSync', [raw]), earlyReceipt(hash))
    assert.deepEqual(await result(url, 'eth_getTransactionReceipt', [hash]), earlyReceipt(hash))
    const block = await net.produce({ txs: [raw] })
    await waitFor(
      'block 2',
      WAIT_MS,
      async () => (await result(url, 'eth_blockNumber', [])) === '0x2' || undefined,
    )
    const receipt = (await result(url, 'eth_getTransactionReceipt', [hash])) as { blockHash: Hex }
    assert.equal(receipt.blockHash, block.hash)
  })

  await t.test('pending is served while the block of the node is not', async () => {
    const proofs = Promise.withResolvers<void>()
    node.beforeProof = proofs.promise
    try {
      await net.produce()
      const expected = toHex(++node.flashblock)
      assert.equal(await result(url, 'eth_getBalance', [user.address, 'pending']), expected)
      assert.equal(await result(url, 'eth_blockNumber', []), '0x2')
    } finally {
      proofs.resolve()
    }
  })

  await t.test('base_transactionStatus is forwarded', async () => {
    assert.deepEqual(await result(url, 'base_transactionStatus', [keccak256('0x')]), { status: 'Unknown' })
  })

  await t.test('doctor names the option only beside a node with flashblocks', async () => {
    const hash = (await result(url, 'eth_sendRawTransaction', [await user.sign({ to: user.address })])) as Hex
    node.pendingBlock = { number: '0x4', transactions: [hash] }
    await waitFor(
      'a receipt',
      WAIT_MS,
      async () => (await result(url, 'eth_getTransactionReceipt', [hash])) ?? undefined,
    )

    const options = { clientTimeoutMs: WAIT_MS, genesis: undefined, expected: undefined, isThorough: true }
    const namesOption = async (clientUrl: string) =>
      (await examineClient({ ...options, clientUrl })).findings.some(({ text }) =>
        text.includes('--preconfirmations'),
      )
    assert.deepEqual([await namesOption(node.url), await namesOption(geth.http)], [true, false])
  })

  await t.test('filters of pendingLogs share one subscription at the node', async () => {
    const socket = new WebSocket(url.replace(/^http/, 'ws'))
    const next = async () => String((await once(socket, 'message'))[0])
    await once(socket, 'open')
    const ids = []
    for (const filter of [{ address: user.address }, { topics: [PENDING_LOG.topics[0], null, null, null] }]) {
      socket.send(
        JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params: ['pendingLogs', filter] }),
      )
      ids.push(JSON.parse(await next()).result)
    }
    assert.deepEqual(node.subscriptions, [['pendingLogs']])

    node.subscriber?.send(notification('0xf', PENDING_LOG))
    assert.equal(await next(), JSON.stringify(notification(ids[1], PENDING_LOG)))
    socket.close()
    await once(socket, 'close')
  })

  await t.test('a subscription is relayed until the node disconnects', async () => {
    const socket = new WebSocket(url.replace(/^http/, 'ws'))
    const next = async () => JSON.parse(String((await once(socket, 'message'))[0]))
    await once(socket, 'open')
    socket.send(
      JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params: ['newFlashblocks'] }),
    )
    const { result: subscription } = await next()
    const flashblock = { number: '0x3', transactions: ['x'.repeat(2_000_000)] }
    node.subscriber?.send(notification('0xf', flashblock))
    assert.deepEqual((await next()).params, { subscription, result: flashblock })
    node.subscriber?.close()
    assert.equal((await once(socket, 'close'))[0], 1013)
  })
})

/** Lists a call at `pending` for each method that takes a block, except for filters and Drover's own methods. */
function callsAtPending(): (readonly [method: string, params: unknown[]])[] {
  return Object.entries(METHODS).flatMap(([name, method]): (readonly [string, unknown[]])[] => {
    if (name === 'eth_callMany') return [[name, [[{ transactions: [] }], { blockNumber: 'pending' }]]]
    const { params } = signatureOf(method)
    const last = params.findLastIndex(
      ({ type, isList, mayBeNull }) => !mayBeNull || isList || type === 'block',
    )
    const values = params
      .slice(0, last + 1)
      .map(({ name: param, type, isList }) => (isList ? [] : (SAMPLES[type] ?? OBJECTS[param])))
    const isOfNode = method.where === 'replica' && !name.startsWith('drover_')
    return isOfNode && JSON.stringify(values).includes('pending') ? [[name, values] as const] : []
  })
}

function notification(subscription: string, event: object): object {
  return { jsonrpc: '2.0', method: 'eth_subscription', params: { subscription, result: event } }
}

function earlyReceipt(transactionHash: Hex, blockNumber = '0x2'): object {
  return { transactionHash, blockNumber, blockHash: `0x${'00'.repeat(32)}`, status: '0x1' }
}

interface FlashblocksState {
  flashblock: number
  /** The parameters of each subscription to flashblocks, and the connection of the last one. */
  readonly subscriptions: unknown[]
  subscriber?: Connection | undefined
  pendingBlock?: { readonly number: string; readonly transactions: readonly Hex[] }
  /** Delays the calls that prove a block. */
  beforeProof?: Promise<void>
}

/** Starts the proxy. Every result at `pending` is the number of its newest flashblock. */
async function startFlashblocksNode(geth: string) {
  const sequenced = new Set<unknown>()
  const state: FlashblocksState = { flashblock: 0, subscriptions: [] }
  const server = await startRpcServer('ws', async ({ method, params }, connection) => {
    if (/^(debug_executionWitness|eth_getProof)/.test(method)) await state.beforeProof
    if (method === 'eth_getBlockByNumber' && params[0] === 'pending' && state.pendingBlock)
      return { result: state.pendingBlock }
    if (method === 'base_transactionStatus') return { result: { status: 'Unknown' } }
    if (JSON.stringify(params).includes('"pending"')) return { result: `0x${state.flashblock.toString(16)}` }
    if (/^trace_(transaction|replayTransaction)$/.test(method)) return { result: null } // as in reth
    if (method === 'eth_subscribe' && (params[0] === 'newFlashblocks' || params[0] === 'pendingLogs')) {
      state.subscriptions.push(params)
      state.subscriber = connection
      return { result: '0xf' }
    }
    if (method === 'eth_getTransactionReceipt' && sequenced.has(params[0]))
      return { result: earlyReceipt(params[0] as Hex, state.pendingBlock?.number) }
    const reply = await rpcCall(geth, method, params)
    if (method === 'eth_sendRawTransaction') setTimeout(() => sequenced.add(reply.result), 200)
    return reply
  })
  return Object.assign(state, server)
}
