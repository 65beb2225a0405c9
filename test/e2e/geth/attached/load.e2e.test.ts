/** What `drover status` shows of the load beside geth, checked against a proxy on the node's socket. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { startSocketProxy } from './node-share.ts'
import { startPool } from './pool.ts'
import { startAttachedRig } from './rig.ts'

const WAIT_MS = 60_000
const KEY = 'the-key-of-the-shop'
const CALLS = 20
const SELECTOR = '0x70a08231'

test('status shows what the node receives, and who causes it', needs('geth'), async (t) => {
  await using stack = new AsyncDisposableStack()
  const rig = await startAttachedRig({
    accounts: 2 * CALLS,
    slots: 100,
    seed: 'load',
    history: 2,
    finalityLag: 2,
  })
  stack.defer(rig.stop)
  const proxy = await startSocketProxy(rig.socket)
  stack.defer(proxy.close)
  const endRecording = proxy.record()
  const pool = await startPool(proxy.path)
  stack.defer(pool.stop)
  const replica = await pool.replica('r1', '--state=on-demand')

  const keys = `${pool.master.dataPath}.keys.json`
  writeFileSync(keys, JSON.stringify({ shop: { key: KEY } }))
  const start = async (...options: string[]): Promise<string> => {
    const port = await freePort()
    const members = ['--masters', pool.master.link, '--replicas', replica.link]
    const gateway = new DroverProcess('gateway', '--port', `${port}`, ...members, ...options)
    stack.defer(() => gateway.stop())
    await gateway.start()

    const url = `http://127.0.0.1:${port}`
    await waitFor('the gateway', WAIT_MS, async () => (await fetch(`${url}/ready`)).ok || undefined)
    return url
  }
  const admin = `http://127.0.0.1:${await freePort()}`
  const [open, keyed] = await Promise.all([
    start(),
    start('--keys', keys, '--admin-port', new URL(admin).port, '--processes', '2', '--drain-delay', '0s'),
  ])

  const statusAt = async (url: string): Promise<ClusterStatus & { headTimestamp?: number }> =>
    JSON.parse((await DroverProcess.run('status', '--json', '--gateway', url)).output)
  const sendColdCalls = async (url: string, first: number): Promise<void> => {
    for (let i = first; i < first + CALLS; i++) {
      const data = SELECTOR + rig.world.holder(i).slice(2).padStart(64, '0')
      await result(url, 'eth_call', [{ to: rig.world.token, data }, 'latest'])
    }
  }

  await t.test('its own reads do not count as those of callers', async () => {
    assert.equal(typeof (await statusAt(open)).headTimestamp, 'number')

    const { reads, load } = await statusAt(open)
    assert.deepEqual([reads?.total, load?.callsPerSecond], [0, 0])
  })

  await t.test('the admin port names the contract, the function and the key', async () => {
    await sendColdCalls(`${keyed}/${KEY}`, 0)

    const { load } = await statusAt(admin)
    const names = new Set(load?.consumers?.map(({ name }) => name))
    assert.deepEqual([...names], [rig.world.token, `${rig.world.token} ${SELECTOR}`, 'shop'])
    assert.ok(load?.nodes[0]?.causes.some(({ cause }) => cause === 'forwarded'))
    assert.equal(load?.replicas[0]?.kind, 'on demand')
    assert.notEqual(load.saturation, null)
  })

  await t.test('no page of a public port does', async () => {
    await sendColdCalls(open, CALLS)

    for (const url of [open, keyed])
      for (const page of ['status', 'status/cluster', 'metrics'])
        assert.doesNotMatch(
          await (await fetch(`${url}/${page}`)).text(),
          new RegExp(`${rig.world.token}|shop`),
        )
  })

  await t.test('the master has counted every request that the node has received', async () => {
    const counted = async (cause = '\\w+'): Promise<number> => {
      const text = await (await fetch(`${pool.master.url}/metrics`)).text()
      const series = text.matchAll(
        new RegExp(`^drover_master_client_requests_total\\{cause="${cause}"\\} (\\d+)`, 'gm'),
      )
      return [...series].reduce((sum, [, count]) => sum + Number(count), 0)
    }
    await waitFor('the replica to fetch state that is read again', WAIT_MS, async () => {
      await sendColdCalls(open, 0)
      return (await counted('fetch')) > 0 || undefined
    })

    const before = await counted()
    await sleep(scaled(300))
    const received = endRecording().split('"method":').length - 1
    const after = await counted()
    assert.ok(
      before <= received && received <= after,
      `the node received ${received}, not ${before} to ${after}`,
    )
  })
})
