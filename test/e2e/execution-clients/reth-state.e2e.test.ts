/** Replicas get the full state from the database of a running reth, with no option at either side. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { startPool, untilStateSynced } from '#test/e2e/geth/attached/pool.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 180_000
const NODES = {
  // Its database is at the head, so every reorg drops blocks that it has.
  archive: ['--engine.persistence-threshold', '0', '--engine.memory-block-buffer-target', '0'],
  minimal: ['--minimal'],
}

for (const [name, args] of Object.entries(NODES))
  test(`replicas copy the state from the database of reth (${name}), across reorgs and restarts`, {
    ...needs('geth', 'reth-binary'),
    timeout: scaled(600_000),
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const rig = await startAttachedRig({
      accounts: 5_000,
      slots: 40_000,
      seed: `reth state ${name}`,
      history: 12,
      finalityLag: 9,
      payments: 1,
      blockTimeMs: scaled(1_000), // a debug build needs about a second for a witness
      client: { kind: 'reth', args },
    })
    stack.defer(rig.stop)
    const pool = await startPool(rig.socket, () => ['--client-timeout', '2m'], 'gossip')
    stack.defer(pool.stop)
    let hasPassed = false
    stack.defer(() => void (hasPassed || t.diagnostic(pool.logs())))
    rig.network.begin()

    const doctor = await DroverProcess.run('doctor', '--client', `ipc:${rig.socket}`)
    const file = join(rig.client.node.settings.dir, 'db', 'mdbx.dat')
    assert.match(doctor.output, new RegExp(`ok +state sync +from reth's database\\s+${file}`))

    // The replica without access starts first, and so wins the election at first.
    const gateway = await pool.gateway([])
    const blind = await pool.replica(
      'r1',
      '--state=sync',
      '--sync-duty-cycle=100',
      '--reth-datadir=/nonexistent',
    )
    await blind.process.waitForLog(/state sync has no source.*cannot read the database/)
    const slow = await pool.replica('r2', '--state=sync', '--sync-duty-cycle=1')
    const permilleAbove = (least: number) =>
      waitFor('the progress in the status', WAIT_MS, async () => {
        const { replicas } = await fetchStatus(gateway.url)
        const permille = replicas.find(({ id }) => id === 'r2')?.syncProgress?.[0]?.permille ?? 0
        return permille > least ? permille : undefined
      })
    const first = await permilleAbove(0)
    await rig.network.reorg(3)
    await rig.client.restart()
    assert.ok((await permilleAbove(first)) < 800, 'the copy has not been verified yet')
    assert.equal(
      await slow.metric('drover_replica_state_sync_leaves_total'),
      0,
      'nothing is synced before that',
    )

    await slow.process.kill('SIGKILL')
    await rig.network.reorg(2)
    const resumed = await pool.replica('r2', '--state=sync')
    await Promise.all([untilStateSynced(resumed), untilStateSynced(blind)])
    assert.match(resumed.process.log, /state sync complete.*reth's database/)
    assert.doesNotMatch(resumed.process.log, /starting state sync|wrong-root/)

    await rig.network.quiet()
    for (const { process, dataPath } of [blind, resumed]) {
      assert.equal(await process.kill('SIGTERM'), 0)
      const { output } = await DroverProcess.run('check', '--datadir', dataPath)
      assert.match(output, /match the header's state root/)
    }
    hasPassed = true
  })
