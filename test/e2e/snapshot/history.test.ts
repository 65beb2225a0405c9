/** Snapshots carry the blocks from before the feed, and touch them only once. */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeState, encodeState } from '#cluster/feed/fork-choice/machine-state.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Fault } from '#base/lib/fault.ts'
import { chunksOf, countBlocks } from '#cluster/snapshot/repository/history.ts'
import { prune } from '#cluster/snapshot/repository/prune.ts'
import { verifyHistory } from '#cluster/snapshot/repository/verify.ts'
import { restoreHistory, SnapshotBlocks } from '#cluster/snapshot/restore/history.ts'
import { restoreStore } from '#cluster/snapshot/restore/restore.ts'
import { blobsOf, chunkName, type Manifest } from '#store/chunks/manifest.ts'
import { openStore } from '#store/open-store.ts'
import { decodeFeedProgress, encodeFeedProgress } from '#store/progress/feed-progress.ts'
import { withView, type Store } from '#store/store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { liveStore, lock, step } from './live-store.ts'

const START = 30

/** Creates a chain of 40 blocks, and takes snapshots of it as replicas with different feeds and histories would. */
async function attached(seed: number) {
  const live = await liveStore(seed)
  while (live.blocks.length <= 40) await live.grow()
  const encoded: number[] = []
  const replica = (chainFrom: number, startBlockNumber: number): Pick<Store, 'view'> => {
    live.store.commit((writer) => {
      const { machine, position } = withView(live.store, (view) => ({ ...view, machine: view.machine() }))
      const progress = decodeFeedProgress(machine ?? assert.fail())
      const decoded = decodeState(progress.machine)
      const changed = encodeState({ ...decoded, state: { ...decoded.state, startBlockNumber } })
      writer.setMachine(position, encodeFeedProgress({ ...progress, machine: changed }))
    })
    return {
      view() {
        const view = live.store.view()
        return { ...view, chainFrom, blockFrame: (number) => (encoded.push(number), view.blockFrame(number)) }
      },
    }
  }
  const { repository } = live
  return {
    ...live,
    encoded,
    take: (chainFrom: number, { start = START, into = repository } = {}) =>
      live.take({ store: replica(chainFrom, start), repository: into }),
    verify: (snapshot: Manifest) => verifyHistory(snapshot, { repository, compress: stored, step }),
    chunks: async ({ history = [] }: Manifest) =>
      (await Promise.all(history.map((one) => chunksOf(one, repository)))).flat(),
  }
}

const rangesOf = ({ history = [] }: Manifest) => history.map(({ first, last }) => [first, last.number])

function namesPassed(
  t: TestContext,
  objects: Awaited<ReturnType<typeof attached>>['objects'],
): () => string[] {
  const spies = [t.mock.method(objects, 'get'), t.mock.method(objects, 'put')]
  return () => spies.flatMap(({ mock }) => mock.calls.map((call) => call.arguments[0]))
}

/** Archives all chunks, as a bucket's lifecycle rule would. Writing a chunk again makes it readable. */
function archiveChunks({
  objects,
  all,
}: Pick<Awaited<ReturnType<typeof attached>>, 'objects' | 'all'>): void {
  const archived = new Set(
    all.entries().flatMap(([name, object]) => (name.startsWith('chunks/') ? [object] : [])),
  )
  const isArchived = (name: string): boolean => archived.has(all.get(name) as never)
  const { list, get } = objects

  objects.list = async (folder) =>
    (await list(folder)).map((one) =>
      isArchived(`${folder}/${one.file}`) ? { ...one, isArchived: true } : one,
    )
  objects.get = async (name) => {
    if (isArchived(name)) throw new Fault('snapshot/damaged', `${name} is archived`, { isArchived: true })
    return get(name)
  }
}

test('a snapshot writes archived chunks again, and never drops blocks that only the archive has', async () => {
  const live = await attached(1)
  await live.take(5)
  archiveChunks(live)
  await assert.rejects(live.take(20), { code: 'snapshot/storage', message: /is archived/ })

  const again = await live.take(5)
  assert.deepEqual(rangesOf(again), [[5, START]])
  assert.ok(blobsOf(again).every(await live.repository.inventory()))
  await live.verify(again)
})

test('a snapshot adds what backfill has stored since the last, and neither reads nor writes the rest', async (t) => {
  const { take, chunks, encoded, objects, verify } = await attached(1)
  const first = await take(20)
  assert.deepEqual([rangesOf(first), Number(first.blocks[0]?.first)], [[[20, START]], START + 1])
  const old = (await chunks(first)).map(({ hash }) => chunkName(hash))
  const touched = namesPassed(t, objects)
  encoded.length = 0
  const second = await take(5)
  const third = await take(START + 1) // from a replica without history
  assert.deepEqual(rangesOf(second), [
    [5, 19],
    [20, START],
  ])
  assert.deepEqual(third.history, second.history)
  assert.deepEqual(
    encoded.filter((number) => number <= START),
    Array.from({ length: 15 }, (_, i) => 5 + i),
  )
  assert.deepEqual(
    touched().filter((name) => old.includes(name)),
    [],
  )
  assert.deepEqual(
    blobsOf(third).filter(({ hash }) => old.includes(chunkName(hash))),
    [],
    'no replica downloads them',
  )
  await verify(third)
})

test('prune keeps the history of the snapshots that it keeps, and deletes nothing if it cannot list it', async () => {
  const { take, chunks, all, repository, objects, verify } = await attached(2)
  await take(20)
  const last = await take(5)
  await prune(repository, { keep: 1 }, lock)
  await verify(last)
  assert.equal(all.size, 1 + blobsOf(last).length + 2 + (await chunks(last)).length)
  await take(5)
  await objects.remove(chunkName(last.history?.[0]?.index.hash ?? ''))
  const { size } = all
  await assert.rejects(prune(repository, { keep: 1 }, lock), { code: 'snapshot/damaged' })
  assert.equal(all.size, size)
})

test('no snapshot is taken without the history that an empty listing or a 404 hides', async () => {
  const { take, objects } = await attached(7)
  const first = await take(20)
  const { list, get } = objects
  const hide = (hidden: string) => async (name: string) => (name === hidden ? undefined : get(name))

  for (const faulty of [
    { list: async (folder: string) => (folder === 'manifests' ? [] : list(folder)) },
    { get: hide(`manifests/${first.id}`) },
    { get: hide(chunkName(first.history?.[0]?.index.hash ?? '')) },
  ]) {
    Object.assign(objects, { list, get }, faulty)
    await assert.rejects(take(START + 1), /does not list|is missing from/)
  }

  Object.assign(objects, { list, get })
  assert.deepEqual((await take(START + 1)).history, first.history)
})

test('after a gap or in a new generation, the blocks of earlier snapshots become history', async () => {
  for (const isNewFeed of [false, true]) {
    const { take, grow, repository, objects, encoded, verify } = await attached(3)
    const old = await take(10)
    if (isNewFeed) {
      await repository.publish({ ...old, feed: 'the previous one' })
      await objects.remove(`manifests/${old.id}`)
    }
    for (let i = 0; i < 10; i++) await grow()
    const start = old.block.number + 5
    const early = await take(start + 1, { start })
    assert.deepEqual(rangesOf(early), [
      [10, START],
      [START + 1, old.block.number],
    ])
    await prune(repository, { keep: 1 }, lock)
    encoded.length = 0
    const whole = await take(10, { start })
    assert.equal(countBlocks(whole.history ?? []), start + 1 - 10)
    assert.equal(encoded.filter((number) => number <= start).length, 5)
    await verify(whole)
  }
})

test('the history of another chain with the same id is not taken over', async () => {
  const other = await attached(4)
  const own = await attached(5)
  const foreign = await other.take(10, { into: own.repository })
  await own.repository.publish({ ...foreign, feed: 'another one' })
  await own.objects.remove(`manifests/${foreign.id}`)
  const snapshot = await own.take(20)
  assert.deepEqual(rangesOf(snapshot), [[20, START]])
  await own.verify(snapshot)
  await assert.rejects(own.verify({ ...snapshot, history: foreign.history }), { code: 'snapshot/unproven' })
})

test('verify finds a damaged chunk of history, and the next snapshot replaces it once it is deleted', async () => {
  const { take, chunks, objects, verify } = await attached(6)
  const snapshot = await take(10)
  const name = chunkName((await chunks(snapshot))[1]?.hash ?? '')
  objects.readAll(name)?.reverse()
  await assert.rejects(verify(snapshot), { code: 'snapshot/damaged' })
  await objects.remove(name)
  assert.deepEqual((await take(20)).history, snapshot.history, 'this replica cannot replace it')
  await verify(await take(10))
})

test('a restore stores the whole history, and can be repeated', async () => {
  const { take, repository, blocks } = await attached(7)
  await take(20)
  const snapshot = await take(3)
  const kv = memoryKeyValue()
  const deps = { repository, compress: stored, step, signal: new AbortController().signal }
  await restoreStore(snapshot, { trie: false }, { ...deps, kv, base: repository })
  const store = openStore(kv, { compress: stored })
  const restore = async (): Promise<number> => {
    await restoreHistory(snapshot, { ...deps, store, clock: { nowMs: () => 0, sleep: step } })
    return withView(store, ({ chainFrom }) => chainFrom)
  }
  assert.deepEqual([await restore(), await restore()], [3, 3])
  assert.equal(
    withView(store, (view) => view.hashAt(3)),
    blocks[3]?.header.hash,
  )
})

test('backfill reads from snapshots, waits out an outage, and skips what is damaged or wrong', async (t) => {
  const { take, chunks, repository, objects } = await attached(8)
  const snapshot = await take(10)
  const clock = createVirtualClock()
  const source = new SnapshotBlocks({ repository, chainId: () => snapshot.chainId, clock, log: silent })
  const read = async (newest: number) => {
    const got = await source.read({ newest, count: 1 })
    return typeof got === 'object'
      ? got.frames.map((one) => decodeFrame(one, stored).block.header.number)
      : got
  }
  for (const number of [35, START, 10]) assert.deepEqual(await read(number), [number])
  assert.equal(await read(9), undefined)

  const [, damaged, wrong] = (await chunks(snapshot)).map(({ hash, first }) => ({
    hash,
    number: Number(first),
  }))
  assert.ok(damaged && wrong)
  objects.readAll(chunkName(damaged.hash))?.reverse()
  const received = await source.read({ newest: wrong.number, count: 1 })
  assert.ok(typeof received === 'object')
  received.reject()
  assert.deepEqual([await read(damaged.number), await read(wrong.number)], [undefined, undefined])

  const outage = t.mock.method(objects, 'get', () =>
    Promise.reject(new Fault('snapshot/storage', 'unreachable')),
  )
  assert.equal(await read(START), 'pending')
  await clock.advance(301_000)
  assert.equal(await read(START), undefined)
  outage.mock.restore()
  await clock.advance(601_000)
  assert.deepEqual(await read(START), [START])
})
