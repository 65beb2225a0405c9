/**
 * Promise P11: geth and a cluster share one small file system, which fills up under traffic and cold reads. Both
 * programs' thresholds are a 32nd of their defaults. The steps share one chain and one cluster.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { directoryBytes } from '#base/io/node/process/usage.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { mountSmallDisk, smallDisksMissing } from '#test/support/small-disk.ts'
import { waitFor } from '#test/support/wait.ts'
import { startPool, SYNC_PROGRESS_METRIC, untilStateSynced } from './pool.ts'
import { startAttachedRig } from './rig.ts'

const MIB = 2 ** 20
const DISK_MIB = 768
const FLOOR_MIB = 256
const GETH_FLOOR_MIB = 64
const WAIT_MS = 60_000
const FETCHED = 'drover_replica_state_keys_fetched_total{source="node"}'
const skip = needs('geth').skip || smallDisksMissing() || false

test('a cluster stops writing before the disk that it shares with geth is full, and recovers', {
  skip,
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const dir = mkdtempSync(join(tmpdir(), 'disk-'))
  stack.defer(() => rmSync(dir, { recursive: true }))
  const disk = mountSmallDisk(dir, DISK_MIB)
  stack.defer(disk.unmount)
  Object.assign(process.env, { TMPDIR: dir, DROVER_MIN_FREE_DISK: `${FLOOR_MIB}MiB` })
  // geth preallocates its write-ahead log in proportion to its cache.
  const args = ['--cache', '256', '--datadir.minfreedisk', `${GETH_FLOOR_MIB}`]
  const rig = await startAttachedRig({
    accounts: 1_000,
    slots: 1_100,
    seed: 'disk',
    history: 2,
    finalityLag: 2,
    args,
  })
  stack.defer(rig.stop)
  const pool = await startPool(rig.socket, () => [], 'gossip')
  stack.defer(pool.stop)
  const [gateway, r1] = await Promise.all([pool.gateway([]), pool.replica('r1', '--state=on-demand')])
  assert.ok(rig.socket.startsWith(dir) && r1.dataPath.startsWith(dir))

  const step = (name: string, run: () => Promise<void>) =>
    t.test(name, () =>
      run().catch((cause: unknown) => {
        throw new Error(`${String(cause)}\n${pool.logs()}`, { cause })
      }),
    )
  const headAt = async (url: string): Promise<number> => Number(await result(url, 'eth_blockNumber', []))
  const untilServed = (url = gateway.url) =>
    waitFor('the head', WAIT_MS, async () => (await headAt(url)) === (await headAt(rig.twin)) || undefined)
  const untilStatus = (expected: RegExp) =>
    waitFor('the status', WAIT_MS, async () => {
      const { output } = await DroverProcess.run('status', '--gateway', gateway.url)
      assert.match(output.replaceAll(/\s+/g, ' '), expected)
      return true
    })
  let reads = 0
  /** Each is read twice for each replica, which makes it worth fetching. */
  const nextHolder = () => rig.world.holder(Math.floor(reads++ / 4))
  /** Builds blocks with transactions, and compares accounts that nobody has read yet with the archive's. */
  const traffic = async (blocks: number): Promise<void> => {
    for (let i = 0; i < blocks; i++) {
      await rig.network.block()
      await rig.waitForSync()
      const block = await result(gateway.url, 'eth_blockNumber', [])
      for (let read = 0; read < 10; read++) {
        const params = [nextHolder(), block]
        const [served, expected] = await Promise.all(
          [gateway.url, rig.twin].map((url) => result(url, 'eth_getBalance', params)),
        )
        assert.equal(served, expected)
      }
    }
  }

  await untilServed()
  assert.ok(freeDiskBytes(dir) > 1.5 * FLOOR_MIB * MIB)
  disk.fill(0.9 * FLOOR_MIB * MIB)
  const r2 = await pool.replica('r2', '--state=sync', '--sync-duty-cycle', '100')

  await step('below the floor, copies and caches pause while blocks continue', async () => {
    await traffic(4)
    await Promise.all([gateway, r1, r2].map(({ url }) => untilServed(url)))
    await untilStatus(/The disk of the feed is low/)
    assert.deepEqual([(await r1.metric(FETCHED)) || 0, await r2.metric(SYNC_PROGRESS_METRIC)], [0, 0])
    const { output } = await DroverProcess.run(
      'doctor',
      '--client',
      `ipc:${rig.socket}`,
      '--datadir',
      dir,
      '--json',
    )
    assert.match(output, /copies, caches and backfill pause/)
  })

  await step('below half of it, nothing grows, status names the disk, and geth keeps running', async () => {
    disk.fill(0.49 * FLOOR_MIB * MIB)
    await untilStatus(new RegExp(`Feed stalled: the disk is full.*The disk of the feed is full: ${dir}`))
    const written = async () => [
      await headAt(gateway.url),
      await directoryBytes(join(dirname(r1.dataPath), 'feed')),
    ]
    const before = await written()
    await traffic(sized(6, 60))
    assert.deepEqual(await written(), before)
    assert.equal(pool.logs().match(/cannot append to record log/g)?.length, 1)
    assert.ok(freeDiskBytes(dir) > GETH_FLOOR_MIB * MIB, 'geth has the space below which it shuts down')
    assert.equal(await headAt(rig.client.node.http), await headAt(rig.twin))
  })

  await step('when space returns, blocks, the cache and the copy resume without a restart', async () => {
    disk.empty()
    await untilServed()
    await waitFor('fetched state', WAIT_MS, async () => {
      await result(r1.url, 'eth_getBalance', [nextHolder(), 'latest']).catch(() => {}) // r1 lacks it
      return (await r1.metric(FETCHED)) > 0 || undefined
    })
    await traffic(3)
    await untilStateSynced(r2)
    await untilServed()
    await untilStatus(/^Healthy/)
    assert.ok([rig.client.node, pool.master.process, r1.process, r2.process].every((one) => one.isRunning))
  })
})
