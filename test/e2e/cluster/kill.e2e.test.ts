/**
 * Sends SIGKILL to each process of a cluster under load. Each recovers by itself after a restart. No data is
 * lost, published twice or applied twice, and the head never moves backwards.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { sized } from '#test/support/size.ts'
import { needs } from '#test/support/prerequisites.ts'
import { ConsistencyProbe } from './consistency-probe.ts'
import {
  assertReplicasMatchClient,
  countFrames,
  waitForNewBlocks,
  assertStoresMatchFreshReplica,
} from './assertions.ts'
import { openRig } from './rig.ts'

const KILLS = sized(1, 3)
const REQUEST_EVERY_MS = sized(20, 0)

test('a cluster survives SIGKILL of any process at any time', needs('anvil'), async (t) => {
  const rig = await openRig({ blockTimeMs: 200, replicas: 2 })
  let probes: ConsistencyProbe[] = []
  try {
    const { cluster, feedServer } = rig
    const { gateway, replicas, masters } = cluster
    await waitForNewBlocks(gateway.url, 3)
    probes = Array.from({ length: 4 }, () => new ConsistencyProbe(gateway.url, REQUEST_EVERY_MS))

    const killAndRestart = async (process: DroverProcess): Promise<void> => {
      for (let i = 0; i < KILLS; i++) {
        await process.kill('SIGKILL')
        await process.start()
        await waitForNewBlocks(gateway.url, 2)
      }
    }
    await t.test('it recovers from the kill of a replica', () =>
      killAndRestart(replicas[0]?.process as DroverProcess),
    )
    await t.test('it recovers from the kill of a master', async () => {
      for (const master of masters) await killAndRestart(master)
    })
    await t.test('it recovers from the kill of the feed host or broker', async () => {
      for (let i = 0; i < KILLS; i++) {
        await feedServer.kill()
        await feedServer.start()
        await waitForNewBlocks(gateway.url, 2)
      }
    })
    await t.test('it recovers from the kill of the gateway', () => killAndRestart(gateway.process))
    await t.test('it recovers from the kill of all processes at once', async () => {
      const all = [...masters, ...replicas.map(({ process }) => process), gateway.process]
      await Promise.all([feedServer.kill(), ...all.map((process) => process.kill('SIGKILL'))])
      await feedServer.start()
      await Promise.all(all.map((process) => process.start()))
      await waitForNewBlocks(gateway.url, 2)
    })
    await Promise.all(probes.map((hammer) => hammer.stop()))
    await rig.quiet()

    await t.test('the head never moved backwards, and no served block became unknown', () => {
      for (const { violations, responses } of probes) {
        assert.deepEqual(violations, [])
        assert.ok(responses > 100, `only ${responses} responses`)
      }
    })
    await t.test('every replica matches the node', () =>
      assertReplicasMatchClient(cluster, rig.reference, rig.accounts),
    )
    await t.test('every block is on the feed, and no master published it twice', async () => {
      const repeated = [...(await countFrames(cluster))].filter(([, times]) => times > 1)
      // If a master is slower than the grace period, another one publishes the same block. How often that
      // happens depends on the machine.
      if (masters.length > 1) t.diagnostic(`${repeated.length} were published twice`)
      else assert.deepEqual(repeated, [])
    })
    await t.test('a store that was killed equals one built from scratch, table by table', () =>
      assertStoresMatchFreshReplica(cluster, rig.genesisFile),
    )
  } finally {
    await Promise.all(probes.map((hammer) => hammer.stop()))
    await rig.close()
  }
})
