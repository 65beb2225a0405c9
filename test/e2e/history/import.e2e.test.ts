/** A cluster imports the state history from before its feed, and then replaces the archive node that supplied it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { below } from '#test/bench/workload/world.ts'
import { FEE_RECIPIENT, toHex } from '#test/e2e/geth/devnet.ts'
import { startProxy } from '#test/e2e/geth/dishonest/proxy.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { result, resultsOf, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { type HistoryChain, PATH_ARCHIVE, type Read } from './chain.ts'
import { assertResults, openHistory, stateFrom, syncFrom, WAIT_MS } from './cluster.ts'

const BLOCKS = sized(300, 2_000)
const READS = sized(1_500, 20_000)
const ALL = ['--state-history', 'all']
const WITH_PEERS = { args: ['--maxpeers', '5'] }

function drawReads(chain: HistoryChain, kinds: 'reads' | 'all') {
  const prng = createPrng('reads')
  return Array.from({ length: READS }, () => chain.draw(prng, below(prng, chain.head + 1), kinds))
}

test(
  'a cluster imports the history of an archive geth, resumes after a kill, and replaces it',
  needs('geth'),
  async (t) => {
    const { chain, cluster, node } = await openHistory(t, {
      nodes: [PATH_ARCHIVE],
      recreates: true,
      cancunAt: BLOCKS / 2,
      blocks: BLOCKS,
    })
    assert.match(
      await cluster.run('doctor', '--client', node.http),
      /replicas import the state from block 0 on/,
    )

    // The default window starts no import, so the second replica is the one that does.
    await cluster.start(node.http)
    // Replace code before any replica has the state.
    chain.delegationChance = 1
    await chain.grow(6)
    chain.delegationChance = 0.1
    const first = await cluster.addReplica('r1', ...(await syncFrom(node)))
    await chain.grow(8)
    await first.process.waitForLog(/state sync complete/)
    const attachedAt = await stateFrom(first.url)
    assert.ok(attachedAt >= BLOCKS - 8)

    const second = await cluster.addReplica('r2', ...ALL, '--sync-duty-cycle', '50')
    await second.process.waitForLog(/importing state history"/)
    await second.process.kill('SIGKILL')
    assert.equal(await stateFrom(first.url), attachedAt)
    await cluster.addReplica('r2', ...ALL)
    await chain.grow(8)
    await cluster.untilStateFrom(0)
    await cluster.untilStateFrom(0, first.url)
    assert.doesNotMatch(first.process.log, /importing state history/)

    // Let the blocks with that code be sealed, and leave the store.
    await chain.grow(256 + 8 - (attachedAt % 128), 0)
    const codes = Array.from(
      { length: 30 },
      (_, i): Read => ['eth_getCode', [chain.delegator.address, toHex(attachedAt - 15 + i)]],
    )
    await cluster.until('the replaced code', () =>
      resultsOf(cluster.replicas.get('r2')?.url ?? '', codes).then(() => true),
    )

    const reads = [...codes, ...drawReads(chain, 'all')]
    const expected = await resultsOf(node.http, reads, 50)
    await node.stop()
    await assertResults(cluster.url, reads, expected)
    assert.match(await cluster.status(), /State is served from block 0, by 2 replicas/)
  },
)

test(
  'a cluster without rules imports the history of reth, and replaces it',
  needs('geth', 'reth-binary'),
  async (t) => {
    const reth = { kind: 'reth', args: ['--http.api', 'eth,net,web3,debug,admin,reth'] } as const
    const { chain, cluster, node } = await openHistory(t, {
      nodes: [WITH_PEERS, reth],
      hasUnknownFork: true,
      cancunAt: BLOCKS / 2,
      blocks: BLOCKS,
    })
    await cluster.start(node.http)
    await cluster.addReplica('r1', ...ALL, ...(await syncFrom(chain.net.nodes[0] as GethNode)))
    await chain.grow(8)
    await cluster.untilStateFrom(0, cluster.url, 4 * WAIT_MS) // a debug build of reth is slow

    // Take storage from geth, because reth 2.12 still returns the slots of a contract that it saw destroyed.
    const reads = drawReads(chain, 'reads')
    assert.match(await cluster.status(), /without (trusted )?rules/)
    const [ofGeth, ofReth] = await Promise.all(chain.net.nodes.map(({ http }) => resultsOf(http, reads, 50)))
    const expected = reads.map(([method], i) => (method === 'eth_getStorageAt' ? ofGeth : ofReth)?.[i])
    await node.stop()
    await assertResults(cluster.url, reads, expected)

    // No rules are known for this chain, so a call still needs the node.
    const { error } = await rpcCall(cluster.url, 'eth_call', [{ data: '0x00' }, '0x64'])
    assert.match(error?.message ?? '', /no master is available|node/)
  },
)

/** What a node claims about the oldest imported block's fee recipient, whose balance every block changes. */
const LIES = {
  'falsifies a change': (account: { info: object }) => ({
    ...account,
    original_info: { ...account.info, balance: '0x1234' },
  }),
  'leaves out a change': () => undefined,
}

for (const [what, lie] of Object.entries(LIES))
  test(
    `a node that ${what} at the oldest imported block is caught`,
    needs('geth', 'reth-binary'),
    async (t) => {
      const reth = { kind: 'reth', args: ['--http.api', 'eth,net,web3,debug,admin,reth'] } as const
      const { chain, cluster, node } = await openHistory(t, {
        nodes: [WITH_PEERS, reth],
        hasUnknownFork: true,
        cancunAt: 0,
        blocks: 60,
      })
      const oldest = chain.blocks[0]?.hash
      const proxy = await startProxy(node.http, (json, { method, params }) => {
        if (method !== 'reth_getBlockExecutionOutcome' || params[0] !== oldest) return json
        const outcome = JSON.parse(json)
        const { state } = outcome.bundle
        state[FEE_RECIPIENT] = lie(state[FEE_RECIPIENT])
        return JSON.stringify(outcome)
      })
      t.after(() => proxy.stop())

      await cluster.start(proxy.url)
      const replica = await cluster.addReplica(
        'r1',
        ...ALL,
        ...(await syncFrom(chain.net.nodes[0] as GethNode)),
      )
      await chain.grow(8)
      await replica.process.waitForLog(/do not lead to the state root of block 0/)
      assert.ok((await stateFrom(replica.url)) >= 50)
      assert.match(await cluster.status(), /import of old state history has stopped/)
      assert.equal(await result(cluster.url, 'eth_getBalance', [FEE_RECIPIENT, '0x0']), '0x0')
    },
  )
