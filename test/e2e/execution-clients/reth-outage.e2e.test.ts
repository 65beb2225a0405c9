/** A master without rules catches up with a real reth on its default flags, block by block. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { RethChain } from './reth-chain.ts'

const OUTAGES = [
  { node: 'default flags', nodeFlags: [], blocks: 300 },
  { node: '--minimal', nodeFlags: ['--minimal'], blocks: 50 },
]

for (const { node, nodeFlags, blocks } of OUTAGES)
  test(`after an outage of ${blocks} blocks beside reth with ${node}, the feed has no gap`, {
    ...needs('geth', 'reth-binary'),
    timeout: scaled(900_000),
  }, async () => {
    await using stack = new AsyncDisposableStack()
    const chain = await RethChain.start(stack)
    // The local trie would make the node's proofs unnecessary, and a master may not have it yet.
    const follower = await chain.addFollower({ nodeFlags, clusterEnv: { DROVER_LOCAL_PROVING: 'off' } })
    const cluster = follower.cluster ?? assert.fail('the follower has a cluster')
    await follower.untilServed(await chain.produce())

    await cluster.process.stop()
    for (let i = 0; i < blocks; i++) await chain.produce()
    await cluster.process.start()
    await follower.untilServed(await chain.produce())

    assert.equal(await follower.masterMetric('drover_master_blocks_proven_total'), blocks + 1)
    assert.equal(await follower.masterMetric('drover_master_healed_keys_total'), 0)
    assert.equal((await follower.callsByMethod()).get('debug_traceBlockByHash') ?? 0, 0)
    assert.deepEqual(
      await result(cluster.url, 'eth_getBlockByNumber', ['latest', false]),
      await result(follower.node.http, 'eth_getBlockByNumber', ['latest', false]),
    )
  })
