/** geth imports far more blocks than it keeps states for, while a master on witnesses cannot keep up. */
import assert from 'node:assert/strict'
import { globSync } from 'node:fs'
import test from 'node:test'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { startPool } from './pool.ts'
import { startAttachedRig } from './rig.ts'

const BLOCKS = 300
const WAIT_MS = 90_000

test(
  'a master that falls more than 128 blocks behind geth still proves every block',
  needs('geth'),
  async (t) => {
    const rig = await startAttachedRig({
      accounts: 1_000,
      slots: 1_100,
      seed: 'outrun',
      history: 4,
      payments: 1,
    })
    t.after(rig.stop)
    const { master, feedHost, stop } = await startPool(rig.socket)
    t.after(stop)
    const lag = async () =>
      Number(await result(rig.twin, 'eth_blockNumber', [])) -
      (await master.metric('drover_master_head_block'))
    const untilLevel = () =>
      waitFor('the master to catch up', WAIT_MS, async () => (await lag()) === 0 || undefined)
    const witnesses = () => globSync(`${master.dataPath}/witnesses/*`).length
    await untilLevel()

    // These blocks are proven too quickly, so a feed that accepts no frames holds the master back.
    feedHost.signal('SIGSTOP')
    for (let i = 0; i < BLOCKS; i++) await (i === BLOCKS / 3 ? rig.network.reorg(3) : rig.network.block())
    await rig.waitForSync()
    t.diagnostic(`${await lag()} blocks behind, with ${witnesses()} witnesses on disk`)
    await assert.rejects(rig.client.node.rpc('debug_executionWitness', '0x80'))
    feedHost.signal('SIGCONT')
    await untilLevel()
    assert.doesNotMatch(master.process.log, /gap|skip|pruned/)
    assert.ok((await master.metric('drover_master_frames_published_total')) >= BLOCKS - 1)
    await waitFor('the witnesses to be deleted', WAIT_MS, () => witnesses() === 0 || undefined)

    const { output } = await DroverProcess.run('doctor', '--client', rig.socket, '--json')
    assert.match(output, /safely be down for \d+ s \(12[78] blocks/)
  },
)
