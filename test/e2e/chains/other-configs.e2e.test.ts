/** `drover dev` starts beside a real geth whose config has the shape of Linea's or Base's, and serves its chain. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { compareChains } from '#test/e2e/geth/compare.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { createScenario } from '#test/e2e/geth/scenario.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { routed, type Routed, untilCallsRun } from './route-probe.ts'

const GENESIS_TIME = 1_700_000_000
/** The chain begins with Clique, and no key names the block of its Merge. */
const MERGED_CLIQUE = {
  config: {
    clique: { period: 1, epoch: 30_000 },
    terminalTotalDifficulty: 49_575_263,
    ...Object.fromEntries(
      ['shanghai', 'cancun', 'prague', 'osaka'].map((name) => [`${name}Time`, GENESIS_TIME + 1]),
    ),
  },
  fields: { timestamp: GENESIS_TIME, difficulty: '0x1', extraData: `0x${'00'.repeat(117)}` },
}
const NESTED_FORKS = {
  base: { azul: GENESIS_TIME + 24, beryl: GENESIS_TIME + 36, cobalt: GENESIS_TIME + 10_000 },
}

test('chains with other configs start and serve', needs('geth'), async (t) => {
  const scenario = createScenario()
  const net = await Devnet.start({ alloc: scenario.alloc, nodes: 0, ...MERGED_CLIQUE })
  t.after(() => net.stop())
  const node = await net.addNode({
    kind: 'ordinary',
    args: ['--http.api', 'eth,net,web3,debug,admin,testing'],
  })
  for (let i = 0; i < 4; i++) await scenario.block(net)

  const follow = async (client: string, calls: Pick<Routed, 'by' | 'condition'>): Promise<string> => {
    const dev = await startAttached({
      client,
      more: ['--replicas', '1'],
      isRight: async (url) => Number(await result(url, 'eth_blockNumber')) === scenario.chain.length,
      firstResponseMsMax: 120_000,
    })
    await using _ = { [Symbol.asyncDispose]: dev.stop }
    for (let i = 0; i < 2; i++) await scenario.block(net)
    await untilCallsRun(dev.url, { ...calls, number: scenario.chain.length })
    assert.equal((await routed(dev.url, 'eth_getBlockReceipts', ['latest'])).by, 'replica')
    await compareChains(node, dev.url, 0, scenario.chain.length)
    return dev.process.log
  }

  await t.test('replicas serve the calls of a merged chain with clique', async () => {
    await follow(`ipc:${node.ipc}`, { by: 'replica', condition: null })
  })

  await t.test('the node serves the calls after a fork under a nested key', async () => {
    // geth drops the keys that it does not know.
    const proxy = await startRpcServer('http', async ({ method, params }) => {
      const reply = await rpcCall(node.http, method, params)
      if (method !== 'admin_nodeInfo') return reply
      return JSON.parse(JSON.stringify(reply), (key, value) =>
        key === 'config' ? { ...value, ...NESTED_FORKS } : value,
      )
    })
    t.after(() => proxy.stop())
    assert.match(await follow(proxy.url, { by: 'node', condition: 'fork/no-rules' }), /base\.azulTime/)
  })
})
