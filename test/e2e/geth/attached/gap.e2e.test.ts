/** Gaps beside a real geth. `npm run test:chaos -- gap` has the case in which the master has the trie. */
import test from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { runGapTrial } from '#test/chaos/power/gap.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

test("a master without rules heals a gap with a replica's trie", needs('geth'), async () => {
  await runGapTrial({ keys: 4_000, trie: 'replica' })
})

test(
  'without any trie, a replica keeps its blocks and logs, and fetches those of the gap',
  needs('geth'),
  async () => {
    await runGapTrial({ keys: 4_000, trie: 'none' })
  },
)

test(
  'a master whose node is stuck at the end of the feed lets another cross the gap',
  needs('geth'),
  async () => {
    await using stack = new AsyncDisposableStack()
    const net = stack.adopt(await Devnet.start({ nodes: 0, alloc: {} }), (it) => it.stop())
    const options = { kind: 'ordinary', args: ['--http.api', 'eth,net,web3,debug,testing'] } as const
    const good = await net.addNode(options)
    const stuck = await net.addNode(options)
    const client = [good, stuck].map(({ ipc }) => `ipc:${ipc}`)
    const cluster = stack.adopt(
      await startCluster({ client, genesisFile: net.genesisFile, masters: 2, replicas: 1 }),
      (it) => it.stop(),
    )
    await cluster.master.stop()
    for (let i = 0; i < 200; i++) await net.produce({ to: [good] })
    await cluster.master.start()
    await waitFor('the replica to pass the gap', 150_000, async () => {
      await net.produce({ to: [good] })
      await setTimeout(1_000)
      return Number(await result(cluster.replicas[0]?.url as string, 'eth_blockNumber')) > 200 || undefined
    })
  },
)
