/** Traces through a gateway beside a geth whose rules are hidden, so that only the node can compute them. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { needs } from '#test/support/prerequisites.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet, DEVNET_CHAIN_ID, toHex } from './devnet.ts'
import { contract, fund, Wallet } from './wallet.ts'

const USER = new Wallet('forwarded traces')
const TOKEN = '0x00000000000000000000000000000000000a11ce'
const OPTIONS = { tracer: 'callTracer' }

test('five callers who trace a block or a transaction at five heads cost the node one trace', {
  ...needs('geth'),
  timeout: scaled(120_000),
}, async () => {
  await using stack = new AsyncDisposableStack()
  const alloc = { ...fund(USER), [TOKEN]: { balance: '0x0', code: contract('Token').runtime } }
  const net = await Devnet.start({ alloc, nodes: 0 })
  stack.defer(() => net.stop())
  const node = await net.addNode()
  const produce = async () =>
    net.produce({ txs: [await USER.call('Token', TOKEN, 'mint', [USER.address, 1n])] })
  await produce()

  const chainFile = join(dirname(net.genesisFile), 'no-rules.json')
  writeFileSync(chainFile, JSON.stringify({ chainId: DEVNET_CHAIN_ID, noRules: 'the test withholds them' }))
  const cluster = await startCluster({
    client: node.webSocket,
    genesisFile: net.genesisFile,
    replicas: 1,
    masterOptions: () => ['--chain', chainFile],
  })
  stack.defer(() => cluster.stop())
  const { url } = cluster.gateway
  await untilLinked(url)

  const nextHead = async (): Promise<number> => {
    await produce()
    const head = await result(node.http, 'eth_blockNumber')
    await waitFor(
      'the head',
      60_000,
      async () => (await result(url, 'eth_blockNumber')) === head || undefined,
    )
    return Number(head)
  }

  let forwarded = 0
  const trace = async (method: string, selector: unknown): Promise<void> => {
    const params = [selector, OPTIONS]
    const request = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
    const { headers, body } = await postRaw(url, request, { headers: { 'x-drover-explain': '1' } })
    assert.deepEqual(JSON.parse(body.toString()).result, await result(node.http, method, params))
    if (String(headers['x-drover-explain']).includes('to the node of')) forwarded++
  }

  const number = toHex(await nextHead())
  const block = await result(url, 'eth_getBlockByNumber', [number, false])
  const { hash, transactions } = block as { hash: string; transactions: string[] }
  for (const selector of ['latest', hash, number, hash, number]) {
    await trace(selector === hash ? 'debug_traceBlockByHash' : 'debug_traceBlockByNumber', selector)
    await trace('debug_traceTransaction', transactions[0])
    await nextHead()
  }

  assert.equal(forwarded, 2)
})
