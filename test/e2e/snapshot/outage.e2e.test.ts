/** Members of a cluster attached to geth join and return on a trimmed feed, also while the snapshot storage is down. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { existsSync, readdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { startPool, TRIM_SECRET, untilStateSynced } from '#test/e2e/geth/attached/pool.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { drover, untilLogged, WAIT_MS } from './commands.ts'
import { startS3 } from './s3-server.ts'

const SMALL = ['--compute-threads', '0', '--min-free-disk', '0']

test('members join and return', { ...needs('geth', 's3'), timeout: scaled(600_000) }, async (t) => {
  const rig = await startAttachedRig({
    accounts: 100,
    slots: 200,
    seed: 'outage',
    history: 4,
    finalityLag: 2,
  })
  t.after(rig.stop)
  const pool = await startPool(rig.socket, () => [], 'gossip')
  t.after(pool.stop)
  const r1 = await pool.replica('r1', '--state=sync', '--sync-duty-cycle=100', ...SMALL)
  const path = (...names: string[]): string => join(dirname(r1.dataPath), ...names)
  const assertServes = async (url: string): Promise<void> => {
    await rig.network.block()
    const call = ['eth_getBalance', [rig.world.holder(7), rig.network.chain.at(-1)?.hash]] as const
    assert.equal(
      await waitFor('a balance', WAIT_MS, () => result(url, ...call)),
      await result(rig.twin, ...call),
    )
  }
  for (let i = 0; i < 4; i++) await rig.network.block()
  await untilStateSynced(r1)
  await assertServes(r1.url)

  await t.test(
    'an on-demand replica starts at the head without a directory, and ignores shared options',
    async (part) => {
      const port = await freePort()
      const replica = new DroverProcess(
        ...[
          'replica',
          '--join',
          pool.feed,
          '--state=on-demand',
          `--port=${port}`,
          `--listen=${pool.linkOf('light')}`,
        ],
        ...[
          '--trie',
          '--block-history=all',
          '--state-history=all',
          '--snapshots=s3://none',
          '--rpc-threads=1',
        ],
        ...[`--base-datadir=${path('unused')}`, `--state-from=${r1.link}`, '--min-free-disk=0'],
      )
      part.after(() => replica.kill('SIGKILL'))
      await replica.start()
      await untilLogged(replica, 'starting at the head of a complete replica')
      await assertServes(`http://127.0.0.1:${port}`)
      await rig.network.reorg(2)
      await untilLogged(replica, 'starting over')
      await assertServes(`http://127.0.0.1:${port}`)
      const directory =
        /using a temporary directory.*?path\W+?(\/[^"\s]+)/.exec(replica.log)?.[1] ?? assert.fail(replica.log)
      assert.deepEqual(
        readdirSync(directory).filter((name) => /snapshot|synced/.test(name)),
        [],
      )
      assert.doesNotMatch(replica.log, /state sync|trie|backfill/)
      await replica.stop()
      assert.ok(!existsSync(directory) && !existsSync(path('unused')))
    },
  )

  const s3 = await startS3(path('s3'))
  t.after(s3.stop)
  const storage = await startGate(new URL(s3.endpoint))
  t.after(() => storage.set('refuses'))
  const snapshots = ['--snapshots', s3.location, '--s3-endpoint', storage.url]
  const client = [`--client=ipc:${rig.socket}`, '--local-proving=off']
  const job = [...snapshots, '--feed', pool.feed, '--min-free-disk=0']
  const returning = await pool.replica('returning', ...snapshots, '--state=sync', ...SMALL)
  await assertServes(returning.url)
  await returning.process.stop()
  const missed = (await rig.network.block(), rig.network.chain.at(-1)?.hash)

  await t.test('a new master reads an untrimmed feed while the storage refuses connections', async () => {
    await storage.set('refuses')
    const { process } = await pool.addMaster('m2', ...client, ...snapshots)
    await untilLogged(process, 'starting without a snapshot')
    await process.stop()
  })

  await storage.set('works')
  rig.network.begin()
  await drover('snapshot', 'create', '--datadir', r1.dataPath, '--duty-cycle=100', ...job)
  await rig.network.quiet()
  const retain = ['--datadir', path('trial'), '--retention-time=0s', '--trim-secret', TRIM_SECRET]
  assert.match(await drover('snapshot', 'retain', ...retain, ...job), /^trimmed [1-9]/m)
  const based = await pool.replica('based', ...snapshots, ...SMALL)
  await untilLogged(based.process, 'restored the blocks')
  await untilStateSynced(based)
  await r1.process.stop()

  await t.test('a replica returns with the snapshot of a peer while the storage hangs', async () => {
    await storage.set('hangs')
    await returning.process.start()
    await untilLogged(returning.process, 'downloaded all chunks')
    await assertServes(returning.url)
    const call = ['eth_getBlockReceipts', [missed]] as const
    const receipts = await waitFor(
      'a missed block',
      WAIT_MS,
      async () => (await result(returning.url, ...call)) ?? undefined,
    )
    assert.deepEqual(receipts, await result(rig.twin, ...call))
    await untilLogged(returning.process, 'snapshot/unreadable')
    assert.doesNotMatch(returning.process.log, /feed\/unreachable/)
    await returning.process.stop()
  })

  await t.test(
    'without gossip, a new replica takes the join point of a peer that is based on a snapshot',
    async (part) => {
      await storage.set('refuses')
      const port = await freePort()
      const replica = new DroverProcess(
        ...[
          'replica',
          '--feed',
          pool.feed,
          '--masters',
          pool.master.link,
          '--state-from',
          based.link,
          `--port=${port}`,
        ],
        ...[
          '--datadir',
          path('lone'),
          '--listen',
          pool.linkOf('lone'),
          '--rpc-threads=1',
          ...snapshots,
          ...SMALL,
        ],
      )
      part.after(() => replica.kill('SIGKILL'))
      rig.network.begin()
      await replica.start()
      await untilLogged(replica, 'starting without a snapshot')
      await rig.network.quiet()
      await assertServes(`http://127.0.0.1:${port}`)
    },
  )

  await t.test('a new master on the trimmed feed names the storage, and waits for it', async () => {
    const { process } = await pool.addMaster('m3', ...client, ...snapshots)
    await untilLogged(process, 'snapshot/unreadable')
    await storage.set('works')
    await untilLogged(process, 'no longer waiting for the snapshot storage')
  })
})

/** Starts a TCP proxy that passes connections on, refuses them, or accepts them and never responds. */
async function startGate(target: URL) {
  const port = await freePort()
  const sockets = new Set<Socket>()
  let mode = 'works'
  const server = createServer((socket) => {
    const upstream = mode === 'works' ? [connect(Number(target.port), target.hostname)] : []
    for (const one of [socket, ...upstream]) sockets.add(one.on('error', () => socket.destroy()))
    for (const one of upstream) socket.pipe(one).pipe(socket)
  })
  const set = async (next: 'works' | 'refuses' | 'hangs'): Promise<void> => {
    mode = next
    for (const socket of sockets) socket.destroy()
    if (next === 'refuses') server.close()
    else if (!server.listening) await once(server.listen(port, '127.0.0.1'), 'listening')
  }
  await set('works')
  return { url: `http://127.0.0.1:${port}`, set }
}
