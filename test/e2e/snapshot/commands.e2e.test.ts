/** Runs the snapshot commands and a replica as processes, on a feed of synthetic blocks. No node is needed. */
import assert from 'node:assert/strict'
import { existsSync, mkdtempSync, readdirSync, renameSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { kill } from 'node:process'
import test, { type TestContext } from 'node:test'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { feedOpener } from '#service/runtime/feed.ts'
import { openRepository } from '#service/snapshot/locations.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { damaged, Feed, headAt, partsOf } from '#replica/sync/testing/feed.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { freePort } from '#test/support/free-port.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import '#test/support/wasm.ts'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 30_000
const TRIM_SECRET = 'of operators alone'

function folderFor(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), 'drover-commands-'))
  const started = [] as DroverProcess[]
  t.after(() =>
    Promise.all(started.map((one) => one.kill('SIGKILL'))).then(() => rmSync(dir, { recursive: true })),
  )
  const path = (name: string): string => join(dir, name)
  const process = (...words: string[]): DroverProcess => {
    started.push(new DroverProcess(...words))
    return started.at(-1) as DroverProcess
  }
  const open = (location: string) =>
    openRepository(
      { ...NO_SECURITY, snapshots: [location], s3Endpoint: undefined, freeDiskBytesMin: 0 },
      t.signal,
    )
  /** Starts a feed host with the records of this feed. */
  const host = async ({ log, chain }: Feed) => {
    const address = `unix:${path('feed.link')}`
    const own = ['--datadir', path('feed'), '--listen', address]
    await process('feed', 'serve', ...own, '--trim-secret', TRIM_SECRET).start()
    const opener = (more = {}) =>
      feedOpener(address, NO_SECURITY, { ...chain.identity, mayCreate: false, ...more })()
    const feed = await opener()
    t.after(() => feed.close())
    await feed.append((await log.read(0, { maxBytes: 1 << 20 })).map(({ bytes }) => bytes))
    return { address, feed, opener }
  }
  return { path, process, open, host }
}

/** Sets up a stopped replica `r1` that started at genesis, and its feed. */
async function stoppedReplica(t: TestContext, blocks: number) {
  const folder = folderFor(t)
  const made = new Feed(createChainBuilder({ stateRoot: fromHex(EMPTY_TRIE_ROOT) }))
  await made.begin()
  const hosted = await folder.host(made)
  const kv = openLmdb({ path: folder.path('r1/store'), mode: 'writer', durable: false })
  const store = openStore(kv, { compress: createZstd() })
  await prepareStore(store, made.chain.genesis, hosted.feed, t.signal)
  for (let i = 0; i < blocks; i++) store.commit((writer) => writer.apply(made.chain.next()))
  await kv.close()
  const create = [
    'snapshot',
    'create',
    '--datadir',
    folder.path('r1'),
    '--snapshots',
    folder.path('snapshots'),
  ]
  return { ...folder, ...hosted, create }
}

async function metricAt(port: number, series: string): Promise<number> {
  const lines = (await (await fetch(`http://127.0.0.1:${port}/metrics`)).text()).split('\n')
  return Number(lines.find((line) => line.startsWith(`${series} `))?.slice(series.length))
}

test('a snapshot schedule reports its newest snapshot and its failed rounds', async (t) => {
  const { create, process, path } = await stoppedReplica(t, 0)
  const port = await freePort()
  const startedMs = Date.now()
  const schedule = process(...create, '--interval', '1s', '--metrics-port', `${port}`)
  schedule.start().catch(() => {}) // it never reports ready
  const round = (outcome: string) =>
    waitFor(`a round that is ${outcome}`, WAIT_MS, async () =>
      (await metricAt(port, `drover_snapshot_runs_total{outcome="${outcome}"}`)) > 0 ? true : undefined,
    )
  await round('succeeded')
  renameSync(path('r1/store'), path('gone')) // atomically, because a round may open the store at any time
  await round('failed')
  await schedule.waitForLog(/scheduled run postponed.*snapshot\/not-ready.*no store in/)
  assert.equal(await metricAt(port, 'drover_snapshot_latest_block'), 0)
  const ofTask = (name: string) => metricAt(port, `drover_snapshot_task_${name}_seconds{task="create"}`)
  assert.equal(await ofTask('interval'), 1)
  assert.ok((await ofTask('last_success_timestamp')) >= Math.floor(startedMs / 1_000))
  assert.ok(
    (await metricAt(port, 'drover_snapshot_latest_timestamp_seconds')) >= Math.floor(startedMs / 1_000),
  )
  assert.equal(await schedule.kill('SIGTERM'), 0)
})

/** Starts a schedule, and returns once its first run is under way. That run never ends, because its block is not finalized. */
async function runningSchedule(t: TestContext) {
  const { create, process, path } = await stoppedReplica(t, 1)
  const schedule = process(...create, '--interval', '1s')
  schedule.start().catch(() => {})
  const locks = (kind = '') => readdirSync(path('snapshots/locks')).filter((name) => name.startsWith(kind))
  await waitFor('the lock of a run', WAIT_MS, () => locks('write')[0])
  const { pid: runPid } = childrenOf(schedule.pid)[0] ?? assert.fail('the run has no process of its own')
  return { schedule, runPid, locks }
}

test('a snapshot schedule repeats a run that was killed', async (t) => {
  const { schedule, runPid, locks } = await runningSchedule(t)
  kill(runPid, 'SIGKILL')
  await schedule.waitForLog(/snapshot\/run-exited.*SIGKILL/)
  await waitFor('the lock of the next run', WAIT_MS, () => locks('write')[1])
  assert.equal(await schedule.kill('SIGTERM'), 0)
})

for (const target of ['it', 'it and its run'])
  test(`a snapshot schedule releases its locks if a signal reaches ${target}`, async (t) => {
    const { schedule, runPid, locks } = await runningSchedule(t)
    if (target !== 'it') kill(runPid, 'SIGINT')
    assert.equal(await schedule.kill('SIGINT'), 0)
    assert.deepEqual(locks(), [])
    assert.throws(() => kill(runPid, 0), { code: 'ESRCH' })
  })

test('a run stops if its schedule is killed', async (t) => {
  const { schedule, runPid, locks } = await runningSchedule(t)
  await schedule.kill('SIGKILL')
  await waitFor('the run to exit', WAIT_MS, () => !existsSync(`/proc/${runPid}/exe`) || undefined)
  assert.deepEqual(locks('write'), [])
})

test('a failed create with --keep deletes unreferenced chunks, and still fails', async (t) => {
  const { path, open } = folderFor(t)
  const repository = await open(path('snapshots'))
  await repository.put(Uint8Array.of(1))
  const own = ['--datadir', path('none'), '--snapshots', path('snapshots'), '--keep', '1']
  const { code, output } = await DroverProcess.run('snapshot', 'create', ...own)
  assert.notEqual(code, 0)
  assert.match(output, /no store in/)
  assert.deepEqual(await repository.first.list('chunks'), [])
})

test('an unreadable checkpoint is rejected before the wait for finality', async (t) => {
  const { create, address, feed, opener, path } = await stoppedReplica(t, 1)
  for (let i = 0; i < 3; i++) await feed.append([new Uint8Array(70_000)])
  const operator = await opener({ trimSecret: TRIM_SECRET })
  t.after(() => operator.close())
  assert.ok((await operator.trim(3)).first > 0)
  const { output } = await DroverProcess.run(
    ...create,
    '--feed',
    address,
    '--checkpoint',
    path('none'),
    '--wait',
    '1s',
  )
  assert.ok(output.includes(`${path('none')} is unreadable`), output)
})

test('a replica that cannot reach the head serves finalized blocks, but is not ready', async (t) => {
  const { path, process, host } = folderFor(t)
  const port = await freePort()
  const made = new Feed(createChainBuilder({ number: 300 }))
  const { header, config } = made.chain.genesis
  const chainConfig = JSON.stringify({ chainId: Number(config.chainId), homesteadBlock: 0 })
  await made.publish('m1', {
    kind: 'generation',
    chainId: config.chainId,
    generation: 1,
    settings: {},
    genesisHash: header.hash,
    base: refOf(header),
    baseHeader: header.rlp,
    baseStateRoot: toHex(header.stateRoot),
    startBlock: { chainConfig, hashesBelow: new Uint8Array(0) },
  })
  const none = new Uint8Array(0)
  const before = { exists: none, nonces: none, balances: none, codeHashes: none, slotValues: none }
  const [final, head, bad] = [0, 1, 2].map((): Frame => ({ ...made.chain.next(), before })) as [
    Frame,
    Frame,
    Frame,
  ]
  await made.publish(
    'm1',
    ...partsOf(final),
    ...partsOf(head),
    headAt(head, final),
    ...damaged(partsOf(bad)),
    headAt(bad),
  )
  const own = [
    '--id',
    'r1',
    '--datadir',
    path('r1'),
    '--port',
    `${port}`,
    '--listen',
    `unix:${path('r1.link')}`,
  ]
  await process('replica', ...own, '--feed', (await host(made)).address, '--rpc-threads', '1').start()
  const url = `http://127.0.0.1:${port}`
  const block = (selector: string) =>
    result(url, 'eth_getBlockByNumber', [selector, false]) as Promise<{ hash: string }>
  assert.equal(
    (await waitFor('the final block', WAIT_MS, () => block('0x12d'))).hash,
    final.block.header.hash,
  )
  for (const selector of ['latest', '0x12e', '0x200']) await assert.rejects(block(selector), /not ready|503/)
  assert.equal((await fetch(`${url}/ready`)).status, 503)
})
