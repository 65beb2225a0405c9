/**
 * Two masters, one on geth and one on reth, must derive the same state changes from their
 * nodes' witnesses for every block of an adversarial chain.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { compareChains } from '#test/e2e/geth/compare.ts'
import { startCluster } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { servesTip } from './follow.ts'
import { RETH_NEEDS, RETH_OR_STAND_IN, startRethRig } from './reth-rig.ts'

const BLOCKS = sized(30, 1_000)
/** After this many blocks the chain waits for the cluster, and then reorgs. */
const BATCH_BLOCKS = sized(12, 25)
const REORG_DEPTH_MAX = 4
const HEAD_MS = 120_000

test(`masters on geth and on ${RETH_OR_STAND_IN} agree on ${BLOCKS} adversarial blocks`, {
  ...needs(...RETH_NEEDS),
  timeout: scaled(sized(400_000, 2_300_000)),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const rig = await startRethRig({ accounts: 200, slots: 1_200, seed: 'agree', history: 1, payments: 0 })
  stack.defer(rig.stop)
  const { network } = rig
  const cluster = await startCluster({
    client: [network.builder.webSocket, `ipc:${rig.socket}`],
    genesisFile: rig.genesisFile,
    masters: 2,
    replicas: 1,
    replicaOptions: ['--rpc-threads', '1'],
  })
  stack.defer(cluster.stop)
  const gauges = (name: string): Promise<number[]> =>
    Promise.all(
      cluster.operators.map(async (url) => {
        const text = await (await fetch(`${url}/metrics`)).text()
        return Number(new RegExp(`^drover_master_${name} (\\S+)`, 'm').exec(text)?.[1] ?? 0)
      }),
    )
  const haveDerived = async () =>
    (await gauges('head_block')).every((head) => head === network.chain.length) || undefined
  const untilServed = (): Promise<unknown> =>
    waitFor(`block ${network.chain.length}`, HEAD_MS, () =>
      haveDerived().then((all) => all && servesTip(cluster.gateway.url, rig)),
    ).catch((cause: unknown) => {
      throw new Error(cluster.masters.map(({ log }) => log.slice(-3_000)).join('\n'), { cause })
    })

  await untilServed()
  let reorgs = 0
  while (network.chain.length < BLOCKS) {
    await network.block()
    if (network.chain.length % BATCH_BLOCKS !== 0) continue
    await untilServed()
    await network.reorg(1 + (reorgs++ % REORG_DEPTH_MAX))
  }
  await untilServed()

  // A master that takes a block from the feed has not derived it.
  assert.deepEqual(await gauges('blocks_imported_total'), [0, 0])
  for (const { log } of cluster.masters) assert.doesNotMatch(log, /mismatch|feed\/masters-differ/)
  assert.deepEqual(rig.client.rejected, [])
  await compareChains(network.builder, cluster.gateway.url, BLOCKS - 5, BLOCKS)
  t.diagnostic(`${network.chain.length} blocks and ${reorgs} reorgs`)
})
