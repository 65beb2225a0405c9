/**
 * With `--master-quorum 2`, real processes serve a block only when masters on two nodes have derived the
 * same changes.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { AS_ANVIL, startProxy } from './proxy.ts'
import { LIES, startWorld } from './world.ts'

const WAIT_MS = 90_000

test('a block falsified by one of two nodes is never served', needs('geth'), async (t) => {
  const { net, pay } = await startWorld()
  t.after(() => net.stop())
  const geth = net.nodes[0]?.http ?? ''
  const fixed = {}
  const proxy = await startProxy(geth, LIES['changes a sender'], fixed)
  t.after(() => proxy.stop())
  const cluster = await startCluster({
    client: [proxy.url, geth],
    genesisFile: net.genesisFile,
    isFromGenesis: true,
    masters: 2,
    replicas: 1,
    masterOptions: () => ['--master-quorum', '2'],
  })
  t.after(() => cluster.stop())
  const [replica] = cluster.replicas
  const head = async (): Promise<number> => Number(await result(replica?.url ?? '', 'eth_blockNumber'))
  await waitFor('the block that both derive', WAIT_MS, async () => (await head()) === 1 || undefined)
  // A master that checks the state root would not believe the lie.
  await cluster.master.stop()
  Object.assign(fixed, AS_ANVIL)
  await cluster.master.start()
  await pay()
  await waitFor(
    'the dispute',
    WAIT_MS,
    () => replica?.process.log.includes('differ about block 2') || undefined,
  )
  assert.equal(await head(), 1)
})
