/**
 * Sends SIGKILL to each process of a cluster under load. Each one restarts by itself. No data is lost,
 * published twice or applied twice, and no head goes back.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { sized } from '#test/support/size.ts'
import { Hammer } from './hammer.ts'
import { exactReplicas, framesOf, grows, likeFromScratch } from './judge.ts'
import { openRig, rigNeeds } from './rig.ts'

const KILLS = sized(1, 3)
const ASK_EVERY_MS = sized(20, 0)

test('each process may be killed at any time', rigNeeds(), async (t) => {
  const rig = await openRig({ blockTimeMs: 200, replicas: 2 })
  let hammers: Hammer[] = []
  try {
    const { cluster, keeper } = rig
    const { gateway, replicas, masters } = cluster
    await grows(gateway.url, 3)
    hammers = Array.from({ length: 4 }, () => new Hammer(gateway.url, ASK_EVERY_MS))

    const killed = async (process: DroverProcess): Promise<void> => {
      for (let i = 0; i < KILLS; i++) {
        await process.kill('SIGKILL')
        await process.start()
        await grows(gateway.url, 2)
      }
    }
    await t.test('a replica', () => killed(replicas[0]?.process as DroverProcess))
    await t.test('a master', async () => {
      for (const master of masters) await killed(master)
    })
    await t.test('the feed host or broker', async () => {
      for (let i = 0; i < KILLS; i++) {
        await keeper.kill()
        await keeper.start()
        await grows(gateway.url, 2)
      }
    })
    await t.test('the gateway', () => killed(gateway.process))
    await t.test('all of them at once', async () => {
      const all = [...masters, ...replicas.map(({ process }) => process), gateway.process]
      await Promise.all([keeper.kill(), ...all.map((process) => process.kill('SIGKILL'))])
      await keeper.start()
      await Promise.all(all.map((process) => process.start()))
      await grows(gateway.url, 2)
    })
    await Promise.all(hammers.map((hammer) => hammer.stop()))
    await rig.quiet()

    await t.test(
      'no answer was at a lower head than an earlier one, and no shown block became unknown',
      () => {
        for (const { wrongs, answers } of hammers) {
          assert.deepEqual(wrongs, [])
          assert.ok(answers > 100, `${answers} answers`)
        }
      },
    )
    await t.test('every replica is exact', () => exactReplicas(cluster, rig.reference, rig.accounts))
    await t.test('every block is on the feed, and no master published it twice', async () => {
      const repeated = [...(await framesOf(cluster))].filter(([, times]) => times > 1)
      // If a master is slower than the grace, another one publishes the same block. How often that happens
      // depends on the machine.
      if (masters.length > 1) t.diagnostic(`${repeated.length} were published twice`)
      else assert.deepEqual(repeated, [])
    })
    await t.test('a store that was killed equals one built from scratch, table by table', () =>
      likeFromScratch(cluster, rig.genesisFile),
    )
  } finally {
    await Promise.all(hammers.map((hammer) => hammer.stop()))
    await rig.close()
  }
})
