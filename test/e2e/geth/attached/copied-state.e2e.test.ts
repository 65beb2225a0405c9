/** A wrong balance in one replica's intact copy, and the members that take state from that replica. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { untilLogged, WAIT_MS } from '#test/e2e/snapshot/commands.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { plantBalance } from './plant-balance.ts'
import { type PoolMember, startPool, untilStateSynced } from './pool.ts'
import { startAttachedRig } from './rig.ts'

const SYNC = ['--state=sync', '--sync-duty-cycle', '100', '--compute-threads', '0']
const KEYS_FROM_PEERS = 'drover_replica_state_keys_fetched_total\\{source="replica"\\}'

test('a wrong balance does not spread to a new replica, and leaves the on-demand replica that has fetched it', {
  ...needs('geth'),
  timeout: scaled(180_000),
}, async (t) => {
  const rig = await startAttachedRig({
    accounts: 500,
    slots: 500,
    seed: 'copied',
    history: 16,
    finalityLag: 3,
    payments: 1,
  })
  t.after(rig.stop)
  const pool = await startPool(rig.socket, undefined, 'gossip')
  t.after(pool.stop)
  t.after(() => void (t.passed || t.diagnostic(pool.logs())))
  const { world, network, twin } = rig

  const holder = world.holder(499)
  const balanceAt = (url: string) => result(url, 'eth_getBalance', [holder, 'latest']).catch(() => undefined)
  const untilBalance = ({ url }: PoolMember, isWanted: (balance: unknown) => boolean) =>
    waitFor('the balance', WAIT_MS, async () => isWanted(await balanceAt(url)) || undefined)

  let r1 = await pool.replica('r1', ...SYNC)
  await network.block()
  await untilStateSynced(r1)
  await r1.process.stop()
  await plantBalance(r1, holder)

  // Nobody has noticed the wrong value yet, so an on-demand replica fetches it.
  const right = await balanceAt(twin)
  r1 = await pool.replica('r1', ...SYNC)
  await untilBalance(r1, (balance) => balance !== undefined && balance !== right)
  const onDemand = await pool.replica('on-demand', '--state=on-demand', '--state-from', r1.link)
  await untilBalance(onDemand, (balance) => balance !== undefined && balance !== right)
  assert.ok((await onDemand.metric(KEYS_FROM_PEERS)) > 0)

  // Without compute threads the new replica fetches keys only from the node, so a wrong value would be its copy's.
  const r2 = await pool.replica('r2', ...SYNC, '--state-from', r1.link)
  await waitFor('the copy', WAIT_MS, async () => {
    const isComplete = r2.process.log.includes('state sync complete')
    const balance = await balanceAt(r2.url)
    if (balance !== undefined && balance !== right) return balance
    return isComplete ? balance : undefined
  }).then((balance) => assert.equal(balance, right))
  assert.match(r2.process.log, /state-sync\/wrong-root/)

  await untilLogged(r1.process, 'the state is wrong')
  await untilLogged(onDemand.process, 'dropped the state keys')
  for (const member of [r1, onDemand]) await untilBalance(member, (balance) => balance === right)
})
