/**
 * An older geth is replaced under a running cluster. The new release adds `eip170Block` to the config, at a block in
 * the past, as it does on mainnet.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { compareChains } from '#test/e2e/geth/compare.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { createScenario } from '#test/e2e/geth/scenario.ts'
import { startCluster } from '#test/support/cluster.ts'
import { GETH, needs, OLD_GETH } from '#test/support/prerequisites.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { repeatDuring, routedCall, untilCallsRun } from './route-probe.ts'

const GENESIS_TIME = 1_700_000_000
/** Keys at block 0 would not be forks, so everything from EIP-158 on activates with block 1. */
const CONFIG = Object.fromEntries([
  ...['eip158', 'eip170', 'byzantium', 'constantinople', 'petersburg', 'istanbul', 'berlin', 'london'].map(
    (name) => [`${name}Block`, 1],
  ),
  ...['shanghai', 'cancun', 'prague', 'osaka'].map((name) => [`${name}Time`, GENESIS_TIME + 1]),
])

test(
  'an upgrade of geth neither stops the head nor moves calls to the node',
  needs('geth', 'old-geth'),
  async (t) => {
    const scenario = createScenario()
    const net = await Devnet.start({
      alloc: scenario.alloc,
      nodes: 0,
      config: CONFIG,
      fields: { timestamp: GENESIS_TIME },
    })
    t.after(() => net.stop())
    const node = await net.addNode({
      geth: OLD_GETH,
      kind: 'ordinary',
      args: ['--http.api', 'eth,admin,testing'],
    })
    const hasEip170 = async () => JSON.stringify(await node.rpc('admin_nodeInfo')).includes('"eip170Block":1')
    for (let i = 0; i < 4; i++) await scenario.block(net)
    assert.equal(await hasEip170(), false)
    const cluster = await startCluster({
      client: `ipc:${node.ipc}`,
      genesisFile: net.genesisFile,
      replicas: 1,
      replicaOptions: ['--state=sync', '--sync-duty-cycle', '100'],
    })
    await using _ = { [Symbol.asyncDispose]: cluster.stop }
    const { url } = cluster.gateway
    const followBlocks = async (): Promise<void> => {
      for (let i = 0; i < 3; i++) {
        const { number } = await scenario.block(net)
        await untilCallsRun(url, { by: 'replica', condition: null, number })
      }
    }
    await followBlocks()
    await cluster.replicas[0]?.process.waitForLog(/state sync complete/)

    await repeatDuring(
      async () => assert.equal((await routedCall(url)).by, 'replica'),
      async () => {
        await node.stop()
        node.settings = { ...node.settings, geth: GETH }
        await node.init() // on a public network, a release brings its own config
        await node.start()
        assert.equal(await hasEip170(), true)
        await followBlocks()
        await cluster.master.stop()
        await cluster.master.start()
        await untilLinked(url)
        await followBlocks()
      },
    )
    await compareChains(node, url, 5, scenario.chain.length)
    assert.doesNotMatch(cluster.master.log, /fork\/|without trusted rules/)
  },
)
