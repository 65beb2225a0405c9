/**
 * Subscribers of a cluster must receive the same events as subscribers of its geth, in the same order and
 * without gaps or duplicates, while the chain reorgs and replicas are killed.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { KINDS, subscribe, type Subscriber } from '#test/support/subscriber.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet } from './devnet.ts'
import type { GethNode } from './node.ts'
import { createScenario } from './scenario.ts'

const WAIT_MS = 60_000

test('subscribers receive the same events as from geth while replicas are killed', {
  ...needs('geth'),
  timeout: scaled(1_200_000),
}, async (t) => {
  const scenario = createScenario()
  // The first node builds the blocks, and rewinds to build other branches. The cluster follows the second.
  const net = await Devnet.start({ alloc: scenario.alloc, nodes: 2 })
  const node = net.nodes[1] as GethNode
  let cluster: Cluster | undefined
  const subscribers: Subscriber[] = []
  try {
    await scenario.block(net)
    cluster = await startCluster({ client: node.webSocket, genesisFile: net.genesisFile, replicas: 2 })
    const { gateway, replicas, master, operators } = cluster
    const [first, second] = replicas.map(({ process }) => process) as [DroverProcess, DroverProcess]
    const served = async (url: string): Promise<void> => {
      const hash = scenario.chain.at(-1)?.hash
      await waitFor(`${url} at ${hash}`, WAIT_MS, async () => {
        const latest = (await result(url, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }
        return latest.hash === hash ? true : undefined
      })
    }
    const grow = async (blocks: number): Promise<void> => {
      for (let i = 0; i < blocks; i++) {
        await scenario.block(net)
        await served(gateway.url)
      }
    }
    /**
     * Waits until the master has seen the head. A busy master would skip the heads of a new branch that are
     * below its old head.
     */
    const waitForMaster = (): Promise<unknown> =>
      waitFor('the master to see the head', WAIT_MS, async () => {
        const metrics = await (await fetch(`${operators[0]}/metrics`)).text()
        return metrics.includes(`drover_master_client_head_block ${scenario.chain.length}\n`) || undefined
      })
    await served(gateway.url)
    const geth = await subscribe(node.webSocket)
    const user = await subscribe(gateway.url, 'cursors')
    subscribers.push(geth, user)

    await t.test('events match for new blocks and a reorg', async () => {
      await grow(4)
      await scenario.reorg(net, 1, waitForMaster)
      await served(gateway.url)
      await sameEvents(geth, user)
    })
    await t.test('events match when the master is busy during several head changes', async () => {
      master.signal('SIGSTOP')
      for (let i = 0; i < 3; i++) await scenario.block(net)
      master.signal('SIGCONT')
      await served(gateway.url)
      await sameEvents(geth, user)
    })
    await t.test('events match when a replica is killed and misses a reorg', async () => {
      await first.kill('SIGKILL')
      await grow(2)
      await scenario.reorg(net, 3, waitForMaster)
      await served(gateway.url)
      await sameEvents(geth, user)
    })
    await t.test('events match when that replica returns and the other one is killed', async () => {
      await first.start()
      await served(replicas[0]?.url ?? '')
      await second.kill('SIGKILL')
      await grow(2)
      await scenario.reorg(net, 2, waitForMaster)
      await served(gateway.url)
      await sameEvents(geth, user)
    })
    await t.test('a subscriber resumes from its cursors on the next gateway after one stops', async () => {
      await gateway.process.stop()
      assert.equal(await user.closed, 1001)
      for (let i = 0; i < 2; i++) {
        await scenario.block(net)
        await served(replicas[0]?.url ?? '')
      }
      await gateway.process.start()
      await served(gateway.url)
      subscribers.push(await subscribe(gateway.url, user))
      await grow(1)
      await sameEvents(geth, user)
    })
  } finally {
    for (const subscriber of subscribers) subscriber.close()
    await cluster?.stop()
    await net.stop()
  }
})

async function sameEvents(wanted: Subscriber, got: Subscriber): Promise<void> {
  for (const kind of KINDS) {
    const all = wanted.events[kind]
    const ours = got.events[kind]
    // Either subscriber may lag behind the other.
    await waitFor(`as many events of ${kind} as geth has sent`, WAIT_MS, () =>
      all.length > 0 && ours.length === all.length ? true : undefined,
    ).catch((error: unknown) => {
      assert.deepEqual(ours, all, kind) // shows the difference
      throw error
    })
    assert.deepEqual(ours, all, kind)
  }
}
