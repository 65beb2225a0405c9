/** Replicas without a trie beside a real geth, one of which has a wrong balance in an intact file. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { recordAccusation } from '#service/repair/accusation.ts'
import { untilLogged, WAIT_MS } from '#test/e2e/snapshot/commands.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { plantBalance } from './plant-balance.ts'
import { type PoolMember, startPool, untilStateSynced } from './pool.ts'
import { startAttachedRig } from './rig.ts'

const FAST = ['--sync-duty-cycle', '100', '--compute-threads', '0']
const NO_NODE = `enode://${'ab'.repeat(64)}@127.0.0.1:1`

test('an accused replica', { ...needs('geth'), timeout: scaled(300_000) }, async (t) => {
  const rig = await startAttachedRig({
    accounts: 500,
    slots: 1_500,
    seed: 'wrong',
    history: 4,
    finalityLag: 3,
    payments: 1,
  })
  t.after(rig.stop)
  const pool = await startPool(rig.socket)
  t.after(pool.stop)
  let [r1, gateway] = await Promise.all([pool.replica('r1', '--state=sync', ...FAST), pool.gateway(['r1'])])
  const holder = rig.world.holder(499)
  const right = await result(rig.twin, 'eth_getBalance', [holder, 'latest'])

  const balanceAt = async ({ url }: PoolMember) => {
    const body = JSON.stringify({
      jsonrpc: '2.0',
      id: 1,
      method: 'eth_getBalance',
      params: [holder, 'latest'],
    })
    const response = await fetch(url, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    })
    const { result: balance } = (await response.json()) as { result?: string }
    return { balance, isForwarded: response.headers.has('x-drover-forwarded') }
  }
  const served = { balance: right, isForwarded: false }
  const untilServed = (member: PoolMember) =>
    waitFor('the right balance from a replica', WAIT_MS, async () => {
      await rig.network.block()
      assert.deepEqual(await balanceAt(member), served)
      return true
    })
  /** Each step builds on the previous one, so the first failure ends the test. */
  const step = (name: string, run: () => Promise<void>): Promise<void> =>
    run().catch((cause: unknown) => {
      throw new Error(`failed step: ${name}\n${pool.logs()}`, { cause })
    })

  await rig.network.block()
  await untilStateSynced(r1)
  await untilServed(gateway)

  await step('stops serving a wrong value that a new replica has noticed', async () => {
    await r1.process.stop()
    await plantBalance(r1, holder)

    // Without a source, the replica cannot finish its repair during this step.
    r1 = await pool.replica('r1', '--state=sync', '--state-sync-enode', NO_NODE, ...FAST)
    const { balance: wrong } = await waitFor('a balance', WAIT_MS, async () => {
      const read = await balanceAt(r1)
      return read.balance === undefined ? undefined : read
    })
    assert.notEqual(wrong, right)

    const r2 = await pool.replica('r2', '--state-from', r1.link, ...FAST)
    await waitFor('the status at the gateway', 2 * WAIT_MS, async () => {
      await rig.network.block()
      return (await fetchStatus(gateway.url)).replicas[0]?.conditions.includes('trie/mismatch') || undefined
    })
    assert.deepEqual(await balanceAt(gateway), { balance: right, isForwarded: true })
    for (const replica of [r1, r2]) assert.notEqual((await balanceAt(replica)).balance, wrong)

    await r1.process.kill('SIGKILL')
    r1 = await pool.replica('r1', '--state=sync', ...FAST)
    await untilLogged(r1.process, 'no longer known to be wrong')
    await untilServed(gateway)
    await untilStateSynced(r2)
    await untilServed(r2)
  })

  // This step is the last, because a false accusation delays the next check by a minute.
  await step('stays in routing if its state is right', async () => {
    recordAccusation(r1.dataPath, 'a false alarm')
    const untilMs = performance.now() + WAIT_MS
    while (!/the state matches its root.*accused/.test(r1.process.log)) {
      assert.ok(performance.now() < untilMs, 'the check ends')
      assert.deepEqual(await balanceAt(gateway), served)
    }
    assert.deepEqual(await balanceAt(gateway), served)
  })
})
