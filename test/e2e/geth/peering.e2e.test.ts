/**
 * Masters connect their nodes as peers. Two real geth nodes find each other through the feed,
 * even after a restart. A node without the `admin` namespace is reported.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { type RunningMaster, startMaster } from '#test/e2e/master/one-master.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet } from './devnet.ts'
import type { GethNode } from './node.ts'

const WAIT_MS = 60_000
const PEERS = ['--maxpeers', '5']

const state = (master: RunningMaster): string | undefined =>
  master.follower.maintenance.status().clientCare.find(({ task }) => task === 'peering')?.state
const peers = async (node: GethNode): Promise<number> => Number(await node.rpc('net_peerCount'))

test('two masters connect their nodes as peers', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async (t) => {
  const net = await Devnet.start({ alloc: {}, nodes: 0 })
  const masters: RunningMaster[] = []
  try {
    const first = await net.addNode({ args: PEERS })
    const second = await net.addNode({ args: PEERS })
    const third = await net.addNode({ args: [...PEERS, '--ws.api', 'eth,net,web3'] })
    await net.produce()
    const genesisText = readFileSync(net.genesisFile, 'utf8')
    const log = createMemoryRecordLog()
    const [m1, m2, m3] = [first, second, third].map((node, i) => {
      const master = startMaster({
        url: node.webSocket,
        genesisText,
        kv: memoryKeyValue(),
        id: `m${i + 1}`,
        openLog: async () => ({ ...log, close: async () => {} }),
        more: { peering: { clientHost: '127.0.0.1' } },
      })
      masters.push(master)
      return master
    }) as [RunningMaster, RunningMaster, RunningMaster]
    const connected = async (): Promise<void> => {
      for (const node of [first, second])
        await waitFor('a peer', WAIT_MS, async () => ((await peers(node)) === 1 ? true : undefined))
      for (const master of [m1, m2])
        await waitFor('the peering status', WAIT_MS, () =>
          state(master) === 'on: connected to 1 of 1 other nodes' ? true : undefined,
        )
    }

    await t.test('the nodes are connected, and the status reports it', connected)
    await t.test('a node without the admin namespace is reported and gets no peers', async () => {
      const reason = await waitFor('why', WAIT_MS, () => state(m3))
      assert.match(reason, /^not supported by the node: .*admin_nodeInfo does not exist/)
      assert.equal(await peers(third), 0)
    })
    await t.test('a node that restarts at another address is found again', FULL_SIZE_ONLY, async () => {
      await second.stop()
      await second.start() // with port 0 it gets a different port
      await connected()
      const given = ((await first.rpc('admin_peers')) as { network: { static: boolean } }[]).map(
        ({ network }) => network.static,
      )
      assert.equal(given.length, 1)
    })
  } finally {
    await Promise.all(masters.map((master) => master.stop().catch(() => {})))
    await net.stop()
  }
})
