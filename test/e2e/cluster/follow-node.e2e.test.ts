/** Promise P9 under faults, with real processes: callers are served while only a gateway, a master and geth run. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { keccak256 } from 'viem'
import { startProxy } from '#test/e2e/geth/dishonest/proxy.ts'
import { LIES, PAYER, startWorld } from '#test/e2e/geth/dishonest/world.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 90_000
const gatewayOptions = ['--follow-node', 'auto']

/** Waits until a gateway serves a block, from the replicas or from the node, and returns its verified number. */
function served(url: string, number: number, source: 'replica' | 'node'): Promise<number> {
  const body = JSON.stringify({
    jsonrpc: '2.0',
    id: 1,
    method: 'eth_getBlockByNumber',
    params: ['latest', false],
  })
  return waitFor(`block ${number} from the ${source}`, WAIT_MS, async () => {
    const response = await fetch(url, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    })
    const block = (await response.json()) as { result?: { number: string } }
    assert.deepEqual(
      [Number(block.result?.number), response.headers.has('x-drover-forwarded')],
      [number, source === 'node'],
    )
    return Number(response.headers.get('x-verified-number') ?? Number.NaN)
  })
}

test(
  'the head follows geth without the feed, also after all others have restarted',
  needs('geth'),
  async (t) => {
    const { net, pay } = await startWorld()
    t.after(() => net.stop())
    const client = net.nodes[0]?.http ?? ''
    const cluster = await startCluster({ client, genesisFile: net.genesisFile, replicas: 1, gatewayOptions })
    t.after(() => cluster.stop())
    const { feed, master, gateway, replicas } = cluster
    await served(gateway.url, 1, 'replica')

    await feed.kill('SIGKILL')
    await pay()
    const pendingNonce = (url: string) => result(url, 'eth_getTransactionCount', [PAYER, 'pending'])
    // geth's pool learns of a block a moment after it has become the head.
    await waitFor("the node's pool", WAIT_MS, async () => (await pendingNonce(client)) === '0x3' || undefined)
    assert.equal(await pendingNonce(gateway.url), '0x3')
    assert.equal(await served(gateway.url, 2, 'node'), 1)

    const others = replicas.map(({ process }) => process)
    for (const process of [master, gateway.process, ...others]) await process.kill('SIGKILL')
    await Promise.all([master.start(), gateway.process.start(), net.produce()])
    await served(gateway.url, 3, 'node')
    const [{ transactionHash }] = (await result(client, 'eth_getBlockReceipts', ['0x2'])) as [
      { transactionHash: string },
    ]
    for (const [method, ...params] of [
      ['eth_getTransactionReceipt', transactionHash],
      ['eth_getLogs', { fromBlock: '0x1' }],
      ['eth_estimateGas', { from: PAYER, to: PAYER }],
      ['eth_feeHistory', '0x2', 'latest', [50]],
      ['eth_gasPrice'],
      ['eth_syncing'],
      ['net_version'],
      ['web3_sha3', '0x01'],
      ['trace_transaction', transactionHash],
    ] as const)
      assert.deepEqual(
        await result(gateway.url, method, params),
        await result(client, method, params),
        method,
      )

    const raw = await new Wallet('double').sign({ to: PAYER })
    const sending = result(gateway.url, 'eth_sendRawTransactionSync', [raw, 60_000])
    await waitFor('the transaction at the node', WAIT_MS, async () =>
      (await result(client, 'eth_getTransactionByHash', [keccak256(raw)])) ? true : undefined,
    )
    await net.produce({ txs: [raw] })
    assert.deepEqual(await sending, await result(client, 'eth_getTransactionReceipt', [keccak256(raw)]))

    await Promise.all([feed, ...others].map((process) => process.start()))
    assert.equal(await served(gateway.url, 4, 'replica'), 4)
  },
)

test('the head does not follow a block that the master has disproved', needs('geth'), async (t) => {
  const { net, pay } = await startWorld()
  t.after(() => net.stop())
  const proxy = await startProxy(net.nodes[0]?.http ?? '', LIES['changes a transaction'])
  t.after(() => proxy.stop())
  const cluster = await startCluster({
    client: proxy.url,
    genesisFile: net.genesisFile,
    replicas: 1,
    gatewayOptions,
  })
  t.after(() => cluster.stop())
  const { process, url } = cluster.gateway
  await served(url, 1, 'replica')
  await pay()
  // This takes longer than the head would need to follow.
  await waitFor('the lag', WAIT_MS, () => process.log.includes('gateway/head-behind') || undefined)
  assert.equal(await result(url, 'eth_blockNumber'), '0x1')
})
