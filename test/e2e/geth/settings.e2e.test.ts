/** A cluster beside a geth on a provider's flags has that geth's limits and fee suggestions, without any option. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet, type Hex, toHex } from './devnet.ts'
import { fund, Wallet } from './wallet.ts'

const WAIT_MS = 60_000
const GWEI = 1_000_000_000n
const BLOCKS_BEFORE_FEED = 70
/** Emits one log without topics. */
const EMITTER: Hex = `0x${'e'.repeat(40)}`
const RETURNS_GAS = { data: '0x5a5f5260205ff3' }

const PROVIDER = [
  ...['--rpc.gascap', '600000000', '--rpc.batch-request-limit', '1500', '--rpc.logquerylimit', '1234'],
  ...['miner.gasprice', 'txpool.pricelimit', 'gpo.ignoreprice'].flatMap((flag) => [
    `--${flag}`,
    `${25n * GWEI}`,
  ]),
]
/** This geth suggests a fee that its own pool rejects. */
const RESTARTED = [
  ...['--rpc.gascap', '0', '--rpc.batch-request-limit', '7', '--rpc.logquerylimit', '0'],
  ...['--rpc.rangelimit', '5', '--txpool.pricelimit', `${40n * GWEI}`],
]

const rpc = (method: string, ...params: unknown[]) => ({ jsonrpc: '2.0', id: 1, method, params })
const addresses = (count: number) => ({ address: Array(count).fill(EMITTER) })
const batchOf = (count: number, method = 'net_listening') => Array(count).fill(rpc(method))

async function post(url: string, body: unknown): Promise<{ result?: never; error?: { message: string } }> {
  const headers = { 'content-type': 'application/json' }
  return (await fetch(url, { method: 'POST', headers, body: JSON.stringify(body) })).json() as never
}

test("a cluster adopts its node's settings", { ...needs('geth'), timeout: scaled(900_000) }, async (t) => {
  const wallet = new Wallet('settings')
  const net = await Devnet.start({
    alloc: { ...fund(wallet), [EMITTER]: { balance: '0x0', code: '0x5f5fa0' } },
    nodes: 0,
  })
  t.after(() => net.stop())
  const flags = [...PROVIDER]
  const node = await net.addNode({ args: flags })
  const emit = (tip: bigint) => wallet.sign({ to: EMITTER, gas: 100_000n, tip })
  await net.produce({ txs: [await emit(GWEI), await emit(GWEI)] })
  for (let i = 1; i < BLOCKS_BEFORE_FEED; i++) await net.produce()
  const cluster = await startCluster({
    client: node.webSocket,
    genesisFile: net.genesisFile,
    replicas: 1,
    replicaOptions: ['--max-logs-per-response', '4', '--max-trace-filter-blocks', '2'],
  })
  t.after(() => cluster.stop())
  const gateway = cluster.gateway.url
  const replica = cluster.replicas[0] ?? assert.fail()
  const untilEqual = (url: string, body: unknown, expected?: unknown) =>
    waitFor(
      `geth's response to ${JSON.stringify(body).slice(0, 100)}`,
      WAIT_MS,
      async () =>
        isDeepStrictEqual(await post(url, body), expected ?? (await post(node.http, body))) || undefined,
    )
  const assertEqual = async (...bodies: unknown[]): Promise<void> => {
    for (const body of bodies) assert.deepEqual(await post(gateway, body), await post(node.http, body))
  }
  const produce = async (...txs: Hex[]): Promise<Hex> => {
    const { number } = await net.produce({ txs })
    await untilEqual(gateway, rpc('eth_blockNumber'))
    return toHex(number)
  }
  await untilLinked(gateway)
  const withLogs = await produce(await emit(30n * GWEI), await emit(30n * GWEI))

  await t.test('limits hold at every block, whoever serves the request', async () => {
    await assertEqual(
      ...['latest', 'pending', '0x1'].map((at) => rpc('eth_call', RETURNS_GAS, at)),
      ...[1_234, 1_235].flatMap((count) => [
        rpc('eth_getLogs', addresses(count)),
        rpc('eth_getLogs', { ...addresses(count), fromBlock: '0x1' }),
      ]),
      rpc('eth_newFilter', addresses(1_235)),
      ...[1_500, 1_501].flatMap((count) => [batchOf(count), batchOf(count, 'eth_chainId')]),
    )
    const { output } = await DroverProcess.run('doctor', '--client', node.webSocket, '--json')
    assert.match(output, /gas cap 600000000, addresses per log filter 1234, calls per batch 1500/)
  })

  await t.test('logs are served from the first block, also for a filter', async () => {
    const query = rpc('eth_getLogs', { fromBlock: 'earliest', address: EMITTER })
    await assertEqual(query, rpc('eth_getLogs', { fromBlock: '0x0', toBlock: 'latest' }))
    const { result: id } = await post(gateway, rpc('eth_newFilter', ...query.params))
    assert.deepEqual(await post(gateway, rpc('eth_getFilterLogs', id)), await post(node.http, query))
  })

  await t.test('a call inside a block counts its logs after those of earlier transactions', async () => {
    for (const txIndex of ['0x0', '0x1']) {
      const options = { tracer: 'callTracer', txIndex, tracerConfig: { withLog: true } }
      const trace = rpc('debug_traceCall', { to: EMITTER }, withLogs, options)
      assert.deepEqual(await post(replica.url, trace), await post(node.http, trace))
    }
  })

  await t.test("the suggested fee is geth's, after cheap blocks, dear ones and empty ones", async () => {
    const suggestions = new Set<unknown>()
    for (const tip of [GWEI, ...Array<bigint>(7).fill(31n * GWEI), undefined]) {
      await produce(...(tip === undefined ? [] : [await emit(tip), await emit(tip), await emit(tip)]))
      await untilEqual(gateway, rpc('eth_gasPrice'))
      await assertEqual(rpc('eth_fillTransaction', { from: wallet.address, to: EMITTER, nonce: '0x0' }))
      suggestions.add((await post(replica.url, rpc('eth_maxPriorityFeePerGas'))).result)
    }
    assert.ok(suggestions.has(toHex(25n * GWEI)) && suggestions.size > 1, [...suggestions].join())
  })

  await t.test("an operator's limits also hold for what the node serves", async () => {
    const messageOf = async (body: unknown) => (await post(gateway, body)).error?.message
    const last = toHex(Number(withLogs))
    assert.equal(
      await messageOf(rpc('eth_getLogs', { fromBlock: '0x0' })),
      `query returned more than 4 results. Try with this block range [0x0, ${last}].`,
    )
    for (const range of [
      { fromBlock: withLogs },
      { fromBlock: '0x1', toBlock: '0x4' },
      { fromBlock: 'earliest' },
    ])
      assert.equal(
        await messageOf(rpc('trace_filter', range)),
        'Block range too large; currently limited to 2 blocks',
      )
  })

  await t.test('the node decides on the fee cap and on unprotected transactions', async () => {
    const fields = { to: EMITTER, nonce: 99, gas: 21_000n }
    const dear = await wallet.sign({ ...fields, tip: 30n * GWEI, maxFeePerGas: 100_000n * GWEI })
    const unprotected = await wallet.account.signTransaction({ ...fields, gasPrice: 30n * GWEI })
    for (const [raw, message] of [
      [dear, /exceeds the configured cap/],
      [unprotected, /only replay-protected/],
    ] as const) {
      await assertEqual(rpc('eth_sendRawTransaction', raw))
      assert.match(String((await post(gateway, rpc('eth_sendRawTransaction', raw))).error?.message), message)
    }
  })

  await t.test(
    'limits and fees stay the same while the node stands in, although it has a later block',
    async () => {
      const calls = [
        ...['gasPrice', 'maxPriorityFeePerGas', 'baseFee', 'blobBaseFee'].map((name) => rpc(`eth_${name}`)),
        rpc('eth_call', RETURNS_GAS),
        rpc('eth_getLogs', { fromBlock: '0x0' }),
        rpc('trace_filter', { fromBlock: withLogs }),
      ]
      const before = await post(gateway, calls)
      replica.process.signal('SIGSTOP')
      try {
        await net.produce()
        assert.deepEqual(await post(gateway, calls), before)
      } finally {
        replica.process.signal('SIGCONT')
      }
      await untilEqual(gateway, rpc('eth_blockNumber'))
    },
  )

  await t.test("a restarted node's settings replace the old ones", async () => {
    await node.stop()
    flags.splice(0, flags.length, ...RESTARTED)
    await node.start()
    await untilEqual(gateway, batchOf(8))
    for (const call of [
      rpc('eth_call', RETURNS_GAS, 'latest'),
      rpc('debug_traceCall', RETURNS_GAS, 'latest', { tracer: 'callTracer' }),
    ])
      await untilEqual(replica.url, call)
    await assertEqual(
      batchOf(7),
      rpc('eth_call', RETURNS_GAS, 'latest'),
      rpc('eth_estimateGas', { to: EMITTER }),
      rpc('eth_getLogs', addresses(3_000)),
      ...['0x7', '0x8'].map((toBlock) => rpc('eth_getLogs', { fromBlock: '0x2', toBlock })),
    )
  })

  const floor = { jsonrpc: '2.0', id: 1, result: toHex(40n * GWEI) }
  await t.test('after the pool has rejected a fee, the suggestion is one that it accepts', async () => {
    await waitFor('the rejection', WAIT_MS, async () => {
      const { error } = await post(
        gateway,
        rpc('eth_sendRawTransaction', await wallet.sign({ to: EMITTER, nonce: 99 })),
      )
      return error?.message.includes('below minimum') || undefined
    })
    await untilEqual(gateway, rpc('eth_maxPriorityFeePerGas'), floor)
    const filled = await post(gateway, rpc('eth_fillTransaction', { from: wallet.address, to: EMITTER }))
    assert.match(JSON.stringify(filled), new RegExp(`"maxPriorityFeePerGas":"${floor.result}"`))
    assert.equal(
      (await post(gateway, rpc('eth_sendRawTransaction', await emit(40n * GWEI)))).error,
      undefined,
    )
  })

  await t.test('a replica that restarts while no master runs still has the settings', async () => {
    await cluster.master.stop()
    await replica.process.stop()
    await replica.process.start()
    await untilEqual(replica.url, rpc('eth_maxPriorityFeePerGas'), floor)
    assert.deepEqual(await post(replica.url, batchOf(8)), await post(node.http, batchOf(8)))
  })
})
