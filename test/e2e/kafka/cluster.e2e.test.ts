/**
 * A whole cluster on a Kafka feed: two geth nodes with the same chain, a master for each, some replicas and a
 * gateway. The broker, the leading master, its node and a replica fail in turn, and users notice nothing.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { ConsistencyProbe } from '#test/e2e/cluster/consistency-probe.ts'
import {
  assertReplicasMatchClient,
  countFrames,
  waitForNewBlocks,
  assertStoresMatchFreshReplica,
} from '#test/e2e/cluster/assertions.ts'
import { withFeed } from '#test/e2e/cluster/published.ts'
import { leaderOf, openKafkaRig } from '#test/e2e/cluster/rig.ts'
import { leasesOn, overlapsIn, stallsOf, stallUnderLease } from '#test/e2e/cluster/maintenance-windows.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { needs } from '#test/support/prerequisites.ts'

const BLOCKS = 3
const CLIENTS = 2
const REQUEST_EVERY_MS = 50
const STALL_MS = 1_000
const WAIT_MS = 60_000
const LOG_BYTES = 3_000

test('a cluster on Kafka keeps serving through the failure of each component', {
  ...needs('kafka', 'geth'),
  timeout: scaled(sized(300_000, 900_000)),
}, async (t) => {
  const rig = await openKafkaRig({
    blockTimeMs: 400,
    masters: 2,
    replicas: sized(2, 4),
    blocks: sized('light', 'full'),
  })
  const { cluster, network, feedServer } = rig
  const { gateway, masters, replicas } = cluster
  const hammers = Array.from({ length: CLIENTS }, () => new ConsistencyProbe(gateway.url, REQUEST_EVERY_MS))
  /** Runs a step. If it fails, the logs of masters and nodes are printed: a rare failure is hard to reproduce. */
  const step = (what: string, work: () => Promise<void>, options = {}): Promise<void> =>
    t.test(what, options, async (part) => {
      try {
        await work()
      } catch (error) {
        for (const { args, log } of masters) part.diagnostic(`${args[2]}: ${log.slice(-LOG_BYTES)}`)
        for (const client of network.clients) part.diagnostic(client.describe().slice(-LOG_BYTES))
        throw error
      }
    })
  try {
    await step("serves the nodes' blocks", () => waitForNewBlocks(gateway.url, BLOCKS))
    await step('recovers after a kill of the broker', async () => {
      await feedServer.kill()
      await feedServer.start()
      await waitForNewBlocks(gateway.url, BLOCKS)
    })
    await step('continues without its leading master', async () => {
      const { master, name } = await leaderOf(rig)
      await master.kill('SIGKILL')
      // A lagging gateway could advance on the dead master's blocks alone, so check the takeover on the feed.
      await waitFor('a block of the other master', WAIT_MS, async () =>
        (await leaderOf(rig)).name === name ? undefined : true,
      )
      await waitForNewBlocks(gateway.url, BLOCKS)
      await master.start()
      await waitForNewBlocks(gateway.url, BLOCKS)
    })
    await step(
      "continues while the leader's node is paused, late or wiped",
      async () => {
        const { client } = await leaderOf(rig)
        client.node.pause()
        await waitForNewBlocks(gateway.url, BLOCKS)
        client.node.resume()
        client.delayMs = 900
        await waitForNewBlocks(gateway.url, BLOCKS)
        client.delayMs = 0
        await Promise.all([client.kill({ wipe: true }), waitForNewBlocks(gateway.url, BLOCKS)])
        // On a busy machine, it imports blocks hardly faster than the chain grows.
        await network.quiet()
        await waitFor('the wiped node to catch up', 3 * WAIT_MS, () => client.isUpToDate || undefined)
        network.begin()
      },
      FULL_SIZE_ONLY,
    )
    await step(
      'two nodes under maintenance stall one after the other, and users notice neither',
      async () => {
        const both = [0, 1].map((index) =>
          stallUnderLease(rig, index, { stallMs: STALL_MS, waitMs: WAIT_MS }),
        )
        await waitForNewBlocks(gateway.url, BLOCKS)
        for (const { code, output } of await Promise.all(both)) assert.equal(code, 0, output)
        const stalls = stallsOf(rig)
        assert.deepEqual([stalls.length, overlapsIn(stalls)], [4, []])
        const { granted, ended, openMax, openNow } = await withFeed(cluster, leasesOn)
        assert.deepEqual(
          { granted, ended, openMax, openNow },
          { granted: 2, ended: 2, openMax: 1, openNow: 0 },
        )
      },
      FULL_SIZE_ONLY,
    )
    await step('continues after a reorg', async () => {
      await network.reorg(2)
      await waitForNewBlocks(gateway.url, BLOCKS)
    })
    await step('a killed replica resumes from its store', async () => {
      const [replica] = replicas
      assert.ok(replica)
      await replica.process.kill('SIGKILL')
      await replica.process.start()
      await waitForNewBlocks(replica.url, BLOCKS)
    })
    await Promise.all(hammers.map((hammer) => hammer.stop()))
    await rig.quiet()
    await t.test('the head never moved backwards', () => {
      for (const { violations, responses } of hammers) {
        assert.deepEqual(violations, [])
        assert.ok(responses > 0)
      }
    })
    await t.test('every block is on the feed, and replicas match the node exactly', async () => {
      await assertReplicasMatchClient(cluster, rig.reference, rig.accounts)
      const frames = await countFrames(cluster)
      const repeated = [...frames.values()].filter((times) => times > 1).length
      // The number depends on the machine: if a master is slower than the grace period, another one publishes
      // the same block.
      t.diagnostic(`${repeated} of ${frames.size} were published twice`)
      assert.ok(repeated < frames.size / 2, `${repeated} of ${frames.size} were published twice`)
      await assertStoresMatchFreshReplica(cluster, rig.genesisFile)
    })
    assert.equal(masters.length, 2)
  } finally {
    await Promise.all(hammers.map((hammer) => hammer.stop()))
    await rig.close()
  }
})
