/** What `drover status` says while on-demand and complete replicas come and go beside geth. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { startPool, untilStateSynced } from './pool.ts'
import { startAttachedRig } from './rig.ts'

const WAIT_MS = 120_000

test(
  'status stays healthy without an on-demand replica, but not without the complete one',
  needs('geth'),
  async () => {
    await using stack = new AsyncDisposableStack()
    const rig = await startAttachedRig({
      accounts: 20,
      slots: 20,
      seed: 'status',
      history: 2,
      finalityLag: 2,
      blockTimeMs: 1_000,
    })
    stack.defer(rig.stop)
    const pool = await startPool(rig.socket, () => [], 'gossip')
    stack.defer(pool.stop)
    const [gateway, complete] = await Promise.all([pool.gateway([]), pool.replica('r1', '--state=sync')])
    await untilStateSynced(complete)
    const [killed] = await Promise.all(['r2', 'r3'].map((id) => pool.replica(id, '--state=on-demand')))
    const untilStatus = (expected: RegExp) =>
      waitFor('the status', WAIT_MS, async () => {
        await sleep(2_000)
        const { output } = await DroverProcess.run('status', '--gateway', gateway.url)
        assert.match(output, expected)
        return true
      })

    await untilStatus(/^Healthy.*^r1 +ready.*^r2 \(on demand\) +ready.*^r3 \(on demand\) +ready/ms)
    await killed?.process.kill('SIGKILL')
    for (let i = 0; i < 10; i++) await result(gateway.url, 'eth_getBalance', [rig.world.holder(i), 'latest'])
    await untilStatus(/^Healthy\. Both replicas(?!.*\br2\b)/s)
    assert.equal(await gateway.metric('drover_peers_unreachable{role="replica"}'), 0)
    await complete.process.kill('SIGKILL')
    await untilStatus(/no replica has the full state any longer/)
  },
)
