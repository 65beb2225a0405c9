/**
 * The snapshot lifecycle in a cluster attached to a running geth. Most new replicas get no master, so they
 * must serve state from chunks.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { feedOpener } from '#service/runtime/feed.ts'
import { resolveSecret } from '#service/runtime/credentials/secret.ts'
import { transportFor } from '#service/runtime/credentials/tls.ts'
import { openExchange } from '#cluster/net/exchange.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { loseUnsyncedCommits } from '#store/testing/power-cut.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { recordsBetween } from '#cluster/snapshot/repository/feed-coverage.ts'
import { readBaseMarker } from '#store/chunks/base-marker.ts'
import { encodeManifest, type Manifest, manifestName } from '#store/chunks/manifest.ts'
import { startPool, TRIM_SECRET, untilStateSynced } from '#test/e2e/geth/attached/pool.ts'
import { type AttachedRig, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { freePort } from '#test/support/free-port.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { createStateRequester } from '#cluster/link/codec/state-sync.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { drover, corruptLastByte, untilLogged, WAIT_MS } from './commands.ts'

const CAN_MOUNT = spawnSync('unshare', ['--mount', 'true']).status === 0

test('snapshots in a cluster attached to geth', { ...needs('geth'), timeout: scaled(600_000) }, async (t) => {
  const rig = await startAttachedRig({
    accounts: 500,
    slots: 1_500,
    seed: 'snapshots',
    history: 4,
    finalityLag: 2,
  })
  t.after(rig.stop)
  const pool = await startPool(rig.socket, () => [], 'gossip')
  const added: DroverProcess[] = []
  t.after(() => Promise.all(added.map((one) => one.kill('SIGKILL'))).then(pool.stop))
  const r1 = await pool.replica('r1', '--state=sync', '--sync-duty-cycle', '100')
  const path = (...names: string[]): string => join(dirname(r1.dataPath), ...names)
  const snapshotFlags = ['--snapshots', path('snapshots'), '--feed', pool.feed]
  /** The output of the last `snapshot create`. */
  let created = ''
  const create = async (id: string, ...more: string[]): Promise<void> => {
    rig.network.begin()
    created = await drover(
      'snapshot',
      'create',
      '--datadir',
      path(id),
      ...(more.includes('--keep') ? [] : ['--keep', '1']),
      '--duty-cycle',
      '100',
      ...snapshotFlags,
      ...more,
    )
    await rig.network.quiet()
  }
  const replica = async (id: string, ...more: string[]) => {
    const port = await freePort()
    const own = [
      '--id',
      id,
      '--datadir',
      path(id),
      '--port',
      `${port}`,
      '--listen',
      pool.linkOf(id),
      '--feed',
      pool.feed,
    ]
    const process = new DroverProcess(
      'replica',
      ...own,
      '--rpc-threads',
      '1',
      '--compute-threads',
      '0',
      '--min-free-disk',
      '0',
      ...more,
    )
    added.push(process)
    return { process, url: `http://127.0.0.1:${port}` }
  }
  const baseChunk = (folder: string): string => {
    const [id = ''] = readdirSync(path(folder, 'manifests'))
    const { layers } = JSON.parse(readFileSync(path(folder, 'manifests', id), 'utf8')) as Manifest
    return path(folder, 'chunks', layers[0]?.[0]?.hash ?? '')
  }
  const r2 = await replica('r2', '--snapshots', path('snapshots'), '--base-datadir', path('slow'))
  const r3 = await replica('r3', '--snapshots', `peer:${pool.linkOf('r2')}`)
  for (let i = 0; i < 16; i++) await rig.network.block()
  await untilStateSynced(r1)
  await create('r1', '--no-trim')
  await r1.process.stop()

  await t.test("the master's heartbeats report the feed's start block", async () => {
    const feed = await feedOpener(pool.feed, NO_SECURITY, { chainId: 0, mayCreate: false })()
    const { next } = await feed.bounds()
    const bases = new Set<number | undefined>()
    let first: number | undefined
    for await (const { position, bytes } of recordsBetween(feed, 0, next)) {
      const { body } = decodeRecord(bytes)
      if (body.kind === 'generation') first = body.base.number
      if (body.kind !== 'heartbeat') continue
      bases.add(body.startBlockNumber)
      assert.ok(body.readTo !== undefined && body.readTo <= position)
    }
    await feed.close()
    assert.deepEqual([...bases], [first])
  })
  const retain = [
    'snapshot',
    'retain',
    ...snapshotFlags,
    '--datadir',
    path('trial'),
    '--retention-time',
    '0s',
    '--trim-secret',
    TRIM_SECRET,
  ]
  await t.test('the feed is trimmed only after a snapshot has been restored', async () => {
    corruptLastByte(baseChunk('snapshots'))
    assert.match((await DroverProcess.run(...retain)).output, /^drover: .*snapshot\/damaged/m)
    const belowFloor = [...retain, '--min-free-disk', '900000GiB']
    assert.match((await DroverProcess.run(...belowFloor)).output, /no room[^]*^drover: .*snapshot\/damaged/m)
    corruptLastByte(baseChunk('snapshots'))
    assert.match(await drover(...retain), /^feed not trimmed because that was turned off/m)
    assert.match(
      await drover(...retain, '--trim'),
      /^trimmed ([1-9]\d*) records: the feed now starts at \1,/m,
    )
    assert.match(await drover(...belowFloor), /^trimmed \d+ records/m)
  })
  await t.test('a new master and a new replica start on the trimmed feed', async () => {
    await pool.master.process.kill('SIGKILL')
    rmSync(pool.master.dataPath, { recursive: true })
    added.push(new DroverProcess(...pool.master.process.args, '--snapshots', path('snapshots')))
    await Promise.all([added.at(-1)?.start(), r2.process.start(), rig.network.block()])
    await assertAsTwin(r2.url, rig)
  })
  for (const mode of ['rw', 'ro'])
    await t.test(
      `a replica serves from a clone of a running replica's volume, mounted ${mode}`,
      { skip: !CAN_MOUNT && 'this user may not mount' },
      async (sub) => {
        const volume = path(`volume-${mode}`)
        const { process, url } = await replica(mode, '--base-datadir', volume)
        await untilLogged(r2.process, 'downloaded all chunks')
        execFileSync('cp', ['-a', path('slow'), volume])
        if (mode === 'rw') rmSync(join(volume, 'writer.lock'))
        execFileSync('mount', ['-o', `bind,${mode}`, volume, volume])
        sub.after(() => execFileSync('umount', ['--lazy', volume]))
        await process.start()
        await rig.network.block()
        await assertAsTwin(url, rig, /Balance|Storage|Code/)
        await process.stop()
        assert.equal(execFileSync('find', [path(mode), '-type', 'f', '-path', '*/chunks/*']).length, 0)
        assert.match(await drover('check', '--datadir', path(mode)), /match the header's state root/)
      },
    )
  await t.test('a replica that holds one part starts on the trimmed feed', async () => {
    for (const [part, methods] of [
      ['state', /Balance|Storage|Code/],
      ['index', /Block|Logs/],
    ] as const) {
      const { process, url } = await replica(part, '--snapshots', path('snapshots'), '--serve', part)
      await process.start()
      await assertAsTwin(url, rig, methods)
      await process.stop()
    }
  })
  await t.test(
    'a replica rebases onto its own snapshot across a kill, and so does one with synced state',
    async () => {
      const copier = await replica('r1', '--snapshots', path('snapshots'))
      await Promise.all([
        create('r2'),
        untilLogged(r2.process, 'fetching a newer').then(() => r2.process.kill('SIGKILL')),
      ])
      await Promise.all([r2.process.start(), copier.process.start()])
      for (const id of ['r1', 'r2'])
        await untilRebased(path(id), readdirSync(path('snapshots', 'manifests'))[0])
      await rig.network.reorg(1)
      for (const { url } of [r2, copier]) await assertAsTwin(url, rig)
      await copier.process.stop()
    },
  )
  await t.test(
    'a replica executes a block for a master whose node has pruned the state',
    async ({ signal }) => {
      const deps = { transport: transportFor(NO_SECURITY), clock: createClock(), random: createRandom() }
      const request = createStateRequester(
        await openExchange(
          { address: pool.linkOf('r2'), role: 'master', name: 'm', secret: resolveSecret(NO_SECURITY) },
          deps,
          signal,
        ),
      )
      const { transactions } = (await result(rig.twin, 'eth_getBlockByNumber', ['latest', true])) as {
        transactions: { from: string }[]
      }
      const { rows } = await request('prestate', {
        rlp: fromHex(String(await result(rig.twin, 'debug_getRawBlock', ['latest']))),
        senders: transactions.map(({ from }) => fromHex(from)),
        chainConfig: JSON.stringify(JSON.parse(readFileSync(rig.genesisFile, 'utf8')).config),
      })
      assert.ok(rows.length > 0)
    },
  )
  await t.test(
    'a replica with one join address finds a snapshot and then serves it to the next replica',
    async () => {
      const contact = ['--join', pool.feed]
      const seed = await pool.replica('seed', '--snapshots', path('snapshots'), '--compute-threads', '0')
      let provider = { name: 'seed', process: seed.process }
      for (const name of ['found', 'next']) {
        const offered = new RegExp(`^snapshots +${provider.name} \\(block \\d+, generation 1\\)$`, 'm')
        // This cluster has no gateway, so the command's exit code is not 0.
        await waitFor(
          'the offer',
          WAIT_MS,
          async () =>
            offered.exec((await DroverProcess.run('status', '--members', ...contact)).output) ?? undefined,
        )
        const { process, url } = await pool.replica(name, '--compute-threads', '0')
        await untilLogged(process, 'downloaded all chunks')
        await untilLogged(process, 'restored the blocks')
        await provider.process.stop()
        await assertAsTwin(url, rig)
        provider = { name, process }
      }
      await provider.process.stop()
    },
  )
  await t.test(
    'a replica restores from a peer, and recovers from a power loss and a damaged chunk',
    async () => {
      await r3.process.start()
      await untilLogged(r3.process, 'downloaded all chunks')
      await r3.process.kill('SIGKILL')
      loseUnsyncedCommits(path('r3', 'store'))
      corruptLastByte(baseChunk('r3/snapshot'))
      await r3.process.start()
      await assertAsTwin(r3.url, rig)
      await untilLogged(r3.process, 'replaced a damaged chunk')
      await r3.process.stop()
      assert.match(await drover('check', '--datadir', path('r3')), /match the header's state root/)
    },
  )
  await t.test(
    'a snapshot of only the changes has the state root, and the feed is kept from the last check',
    async () => {
      const list = async (): Promise<
        (Pick<Manifest, 'id' | 'position'> & { isChecked: boolean; layers: number })[]
      > => JSON.parse(await drover('snapshot', 'list', '--json', ...snapshotFlags)).snapshots

      // If the first snapshot merges the layers into a new base, the second is a layer on that.
      for (let attempt = 0; attempt < 2; attempt++) {
        await untilRebased(path('r2'), (await list())[0]?.id)
        await rig.network.block()
        await assertAsTwin(r2.url, rig)
        await create('r2', '--keep', '2')
        assert.match(created, /created and verified/)
        if ((await list())[0]?.layers !== 0) break
      }

      // Release 0.4.0 would have published this snapshot without the full check.
      const file = path('snapshots', manifestName((await list())[0]?.id ?? assert.fail()))
      const unchecked = encodeManifest({ ...JSON.parse(readFileSync(file, 'utf8')), checkedAtMs: Date.now() })
      writeFileSync(path('snapshots', manifestName(unchecked.id)), unchecked.bytes)
      rmSync(file)

      const [newest, checked] = await list()
      assert.deepEqual([newest?.isChecked, checked?.isChecked], [false, true])
      assert.match(await drover('snapshot', 'list', ...snapshotFlags), /share one base/)
      assert.match(
        await drover('snapshot', 'verify', '--snapshots', path('snapshots')),
        /match the state root/,
      )
      const kept = new RegExp(`records from ${checked?.position} on are kept`)
      const once = await drover(...retain, '--keep', '1')
      const again = await drover(...retain, '--keep', '1')
      assert.deepEqual(
        [once, again].map((output) => [kept.test(output), output.includes('restored and verified')]),
        [
          [true, true],
          [true, false],
        ],
      )
    },
  )
})

async function untilRebased(dataPath: string, id: string | undefined): Promise<void> {
  const kv = openLmdb({ path: join(dataPath, 'store'), mode: 'reader', durable: false })
  await waitFor(`the rebase of ${dataPath}`, WAIT_MS, () => {
    const mark = reading(kv, readBaseMarker)
    return (mark?.id === id && mark?.next.length === 0) || undefined
  })
  await kv.close()
}

/** Compares responses with the reference node. A rejected request is retried, but every result must match. */
async function assertAsTwin(
  url: string,
  { world, twin, network }: AttachedRig,
  methods = /./,
): Promise<void> {
  const at = network.chain.at(-1)?.hash
  const calls = [
    ...Array.from({ length: 40 }, (_, i) => world.holder(23 * i)).flatMap((holder) => [
      ['eth_getBalance', [holder, at]] as const,
      ['eth_getStorageAt', [world.token, world.balanceSlot(holder), at]] as const,
    ]),
    ['eth_getCode', [world.token, at]] as const,
    ['eth_getBlockByNumber', ['0x5', true]] as const,
    ['eth_getBlockReceipts', ['0x5']] as const,
    ['eth_getLogs', [{ address: world.token, fromBlock: '0x3', toBlock: '0x12' }]] as const,
  ].filter(([method]) => methods.test(method))
  const ours: unknown[] = []
  for (const [method, params] of calls)
    ours.push(await waitFor(method, WAIT_MS, () => result(url, method, params)))
  assert.deepEqual(ours, await resultsOf(twin, calls))
}
