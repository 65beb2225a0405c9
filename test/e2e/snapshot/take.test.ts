import assert from 'node:assert/strict'
import test from 'node:test'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { KEYS, type TestBlock, viewOf } from '#replica/state-sync/testing/changing-chain.ts'
import { estimateAvailability } from '#cli/snapshot/plan.ts'
import { joinCheckFromRecords } from '#cluster/snapshot/repository/feed-coverage.ts'
import { lockRepository } from '#cluster/snapshot/repository/lock.ts'
import { claimRun } from '#cluster/snapshot/repository/schedule.ts'
import { objectReadHandlers } from '#cluster/snapshot/repository/peer.ts'
import { prune } from '#cluster/snapshot/repository/prune.ts'
import { verifySnapshot } from '#cluster/snapshot/repository/verify.ts'
import { fetchChunks } from '#cluster/snapshot/restore/fetch.ts'
import { restoreIfNeeded, restoreStore } from '#cluster/snapshot/restore/restore.ts'
import { pinHead } from '#cluster/snapshot/create/pinned-block.ts'
import type { Chunk } from '#store/chunks/chunk.ts'
import { blobsOf, chunkName, decodeManifest, encodeManifest, type Manifest } from '#store/chunks/manifest.ts'
import { openStore } from '#store/open-store.ts'
import { putPlan } from '#store/progress/commit-plan.ts'
import { withView, type Store } from '#store/store.ts'
import { killAfter, Killed } from '#store/testing/kill-after.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import '#test/support/wasm.ts'
import { liveStore, lock, step } from './live-store.ts'
import { memoryRepository } from './memory-objects.ts'

function assertState(store: Store, block: TestBlock): void {
  const read = (view: ReturnType<typeof viewOf>, out = new Uint8Array(ACCOUNT_BYTES)): string[] =>
    KEYS.flatMap(({ address, slots }) => [
      `${view.account(address, out.fill(0))} ${out}`,
      ...slots.map((slot) => `${view.slot(address, slot, out)} ${out}`),
    ])
  assert.deepEqual(
    withView(store, (view) => read(view.stateAt(block.header.number))),
    read(viewOf(block)),
  )
}

/** Reruns `work`, killing it after more steps each time, until it completes. */
async function killedEverywhere(
  work: (steps: number) => Promise<unknown>,
  afterKill: () => unknown,
): Promise<void> {
  for (let steps = 0; ; steps++) {
    try {
      await work(steps)
      return assert.ok(steps > 1, 'it was killed')
    } catch (error) {
      if (!(error instanceof Killed)) throw error
      await afterKill()
    }
  }
}

test('a snapshot has the state of its block even if new blocks arrive between its reads', async () => {
  const { take, grow, blocks, repository } = await liveStore(1)
  const snapshot = await take({ rowsMax: 2, step: grow })
  const kv = memoryKeyValue()
  await restoreStore(snapshot, { trie: true }, { kv, repository, base: repository, compress: stored, step })
  assert.ok(blocks.length > snapshot.block.number + 30)
  assertState(openStore(kv, { compress: stored }), blocks[snapshot.block.number] as TestBlock)
})

test('a restored store lists the same slots by key, and knows which ones it has only by hash', async () => {
  const { take, grow, store, repository } = await liveStore(1)
  for (let i = 0; i < 20; i++) await grow()
  const snapshot = await take({ rowsMax: 7 })
  const kv = memoryKeyValue()
  await restoreStore(snapshot, { trie: false }, { kv, repository, base: repository, compress: stored, step })
  const slotsIn = (from: Store) =>
    withView(from, (view) =>
      KEYS.flatMap(({ address }) =>
        [...(view.stateAt(snapshot.block.number).slotKeys?.(address) ?? [])]
          .map(({ hash, key }) => `${toHex(hash)} ${key ? toHex(key) : 'unknown'}`)
          .sort(),
      ),
    )
  const slots = slotsIn(store)
  assert.deepEqual(slotsIn(openStore(kv, { compress: stored })), slots)
  assert.equal(new Set(slots.map((slot) => slot.endsWith('unknown'))).size, 2, 'both kinds must occur')
})

test("a snapshot's trie grows in layers, is verified, and restores to the rows that a build gives", async () => {
  const { take, grow, repository } = await liveStore(1)
  const first = await take({}, 'trie')
  await grow()
  const snapshot = await take({}, 'trie')
  const trie = snapshot.trie ?? assert.fail()
  assert.deepEqual([trie.storage.length, trie.storage[0]], [2, first.trie?.storage[0]])
  const restoredTrie = async (manifest: Manifest): Promise<string[]> => {
    const kv = memoryKeyValue()
    await restoreStore(manifest, { trie: true }, { kv, repository, base: repository, compress: stored, step })
    assert.ok(openStore(kv, { compress: stored }).keepsTrie())
    const tx = kv.read()
    const rows = [] as string[]
    for (let row = tx.seek('trie', Uint8Array.of(0)); row; row = tx.next('trie'))
      rows.push(`${row.key} ${row.value}`)
    return rows
  }
  const built = await restoredTrie({ ...snapshot, trie: undefined })
  assert.deepEqual(await restoredTrie(snapshot), built)
  const stale = { ...snapshot, trie: { ...trie, storage: trie.storage.slice(0, 1) } }
  assert.notDeepEqual(await restoredTrie(stale), built)
  await assert.rejects(verifySnapshot(stale, { repository, compress: stored, step }), {
    code: 'snapshot/unproven',
  })
  await repository.first.remove(chunkName(trie.accounts[0]?.[0]?.hash ?? ''))
  assert.deepEqual(await restoredTrie(snapshot), built)
})

test('takeSnapshot starts over when its block is reorged out', async () => {
  const { take, grow, blocks, store } = await liveStore(2)
  const lost = blocks.at(-1)
  const reorganise = async (): Promise<void> => {
    if (blocks.at(-1) !== lost) return
    store.commit((writer) => writer.undo())
    blocks.pop()
    await grow()
  }
  assert.deepEqual((await take({ step: reorganise })).block, refOf((blocks[1] as TestBlock).header))
})

test('a snapshot keeps reading during a large reorg above its block, but not during one below it or a catch-up', async () => {
  const { grow, blocks, store } = await liveStore(2)
  const { read, point } = pinHead(store)
  await grow()
  const own = refOf(point.header)
  const above = refOf((blocks.at(-1) as TestBlock).header)
  const readDuring = (...undo: (typeof own)[]): number => {
    const from = withView(store, ({ heads }) => heads)
    store.commit((writer) => putPlan(writer, { undo, apply: [], dropped: [], from, decidedAt: 0 }))
    return read(({ heads }) => heads.head.number)
  }
  store.commit((writer) => writer.setCatchingUpTo(9))
  assert.throws(() => read(() => {}), { message: /middle of a catch-up batch/ })
  assert.equal(readDuring(above), above.number)
  assert.throws(() => readDuring(above, own), { message: /reorged out/ })
})

test('a snapshot of a store with a wrong row or missing bytecode is not published', async () => {
  for (const table of ['storage', 'code'] as const) {
    const { take, kv, repository } = await liveStore(3)
    kv.clear(table)
    await assert.rejects(take(), { code: 'snapshot/unproven' })
    assert.deepEqual((await repository.list()).found, [])
  }
})

test('a snapshot of a store with a wrong transaction is not published', async () => {
  const { take, store } = await liveStore(3)
  const { receipts, block } = createChainBuilder().next({ logs: [[]] })
  store.commit((writer) => {
    const frame = writer.undo()
    writer.apply({ ...frame, receipts, block: { ...block, header: frame.block.header } })
  })
  await assert.rejects(take(), { code: 'snapshot/unproven', message: /block 1 is invalid/ })
})

test('a snapshot of a store with an orphan among its blocks is not published', async () => {
  const { take, store, grow } = await liveStore(3)
  await grow()
  const frame = withView(store, (view) => view.blockFrame(1)) ?? assert.fail()
  const header = headerFromFields({ ...frame.block.header, extraData: Uint8Array.of(1) })
  const orphan = { ...frame, block: { ...frame.block, header } }
  const view: Store['view'] = () => {
    const view = store.view()
    return { ...view, blockFrame: (number) => (number === 1 ? orphan : view.blockFrame(number)) }
  }
  await assert.rejects(take({ store: { view } }), {
    code: 'snapshot/unproven',
    message: /block 2 is invalid: it does not follow the block before it/,
  })
})

test('old blocks survive damaged state chunks, and damaged block chunks need a replica that has the blocks', async () => {
  const { take, store, objects } = await liveStore(10)
  await take()
  const { blocks, layers, block } = await take()
  const young = { view: () => ({ ...store.view(), chainFrom: block.number }) }
  objects.readAll(chunkName(layers[0]?.[0]?.hash ?? ''))?.reverse()
  assert.deepEqual((await take({ store: young })).blocks[0], blocks[0])
  objects.readAll(chunkName(blocks[0]?.hash ?? ''))?.reverse()
  await assert.rejects(take({ store: young }), { message: /--drop-old-blocks/ })
  assert.deepEqual((await take()).blocks[0], blocks[0])
})

test('no snapshot is taken while the earlier ones cannot be listed', async (t) => {
  const { take, objects } = await liveStore(10)
  await take()
  const list = objects.list.bind(objects)
  t.mock.method(objects, 'list', (kind: Parameters<typeof list>[0]) =>
    kind === 'manifests' ? Promise.reject(new Fault('snapshot/storage', 'unreachable')) : list(kind),
  )
  await assert.rejects(take(), { code: 'snapshot/storage' })
})

test('a restore prefers a complete snapshot to a newer one that lacks a chunk', async () => {
  const { take, repository, objects, feed } = await liveStore(11)
  const whole = await take()
  const newer = await take()
  const restored = [] as Manifest[]
  await objects.remove(chunkName(newer.layers.at(-1)?.[0]?.hash ?? ''))
  await restoreIfNeeded(
    { cursor: undefined, needs: 'state', restore: async (one) => void restored.push(one) },
    { feed: feed.log, repository, log: silent },
  )
  assert.deepEqual(restored, [whole])
})

test('a manifest that is not JSON stops only a process whose options request a snapshot', async () => {
  const { repository, objects, feed } = await liveStore(11)
  const bytes = Uint8Array.of(0x7b)
  await objects.put(`manifests/${toHex(keccak256(bytes)).slice(2)}`, bytes)
  const start = (isOptional: boolean) =>
    restoreIfNeeded(
      { cursor: undefined, needs: 'state', restore: assert.fail as never, isOptional },
      { feed: feed.log, repository, log: silent },
    )
  await start(true)
  await assert.rejects(start(false), { code: 'snapshot/damaged', message: /not JSON/ })
})

test('a snapshot is a layer on the previous one, unless that is damaged', async () => {
  const { take, objects, repository } = await liveStore(4)
  const first = await take()
  const second = await take()
  assert.deepEqual([second.layers.length, second.layers[0]], [2, first.layers[0]])
  objects.readAll(chunkName(first.layers[0]?.[1]?.hash ?? ''))?.reverse()
  const third = await take()
  assert.equal(third.layers.length, 1)
  await verifySnapshot(third, { repository, compress: stored, step })
})

test('a kill at any write of create or prune leaves only complete snapshots, and the next prune leaves no garbage', async () => {
  const { take, life, repository, all, store } = await liveStore(5)
  const allWhole = async (): Promise<void> => {
    const { found } = await repository.list()
    assert.ok(found.length > 0)
    for (const one of found) await verifySnapshot(one, { repository, compress: stored, step })
  }
  await take()
  store.commit((writer) =>
    writer.setFinality({ safe: writer.head(), finalized: writer.head(), verified: writer.head() }),
  )
  for (const work of [take, () => prune(repository, { keep: 1 }, lock)])
    await killedEverywhere((steps) => {
      life.writesLeft = steps
      return work()
    }, allWhole)
  await allWhole()
  const { found } = await repository.list()
  assert.deepEqual([found.length, all.size], [1, 1 + found.flatMap(blobsOf).length])
})

test('the run after a kill writes only the chunks that are missing or damaged', async () => {
  for (const isDamaged of [false, true]) {
    const { take, life, all, repository, store } = await liveStore(5)
    store.commit((writer) =>
      writer.setFinality({ safe: writer.head(), finalized: writer.head(), verified: writer.head() }),
    )
    life.writesLeft = 6 // two of them write and remove the probe of the listing
    await assert.rejects(take(), Killed)
    life.writesLeft = Number.POSITIVE_INFINITY
    const left = [...all].slice(1) // the join point is always written
    if (isDamaged) left.at(-1)?.[1].content.reverse()
    await verifySnapshot(await take(), { repository, compress: stored, step })
    assert.deepEqual(
      left.map(([name, object]) => all.get(name) === object),
      Array(3).fill(!isDamaged),
    )
  }
})

test('prune deletes the temporary files of killed writes, but no unrelated files', async () => {
  const { all, objects, repository } = memoryRepository()
  const hash = 'a'.repeat(64)
  const mark = crypto.randomUUID()
  for (const name of [`chunks/${hash}`, `manifests/${hash}`, 'trials/last'])
    await objects.put(`${name}.${mark}`, Uint8Array.of(1))
  const kept = ['trials/last', 'manifests/notes.txt']
  for (const name of kept) await objects.put(name, Uint8Array.of(1))
  await prune(repository, { keep: 1 }, lock)
  assert.deepEqual([...all.keys()], kept)
})

test('prune deletes nothing from a repository that has a node backup of an earlier release', async () => {
  const { all, objects, repository } = memoryRepository()
  const names = ['chunks', 'clients'].map((folder) => `${folder}/${'a'.repeat(64)}`)
  for (const name of names) await objects.put(name, Uint8Array.of(1))
  await assert.rejects(prune(repository, { keep: 1 }, lock), /delete the folder clients/)
  assert.deepEqual([...all.keys()], names)
})

test('a restore that is killed at any transaction leaves the old store or none', async () => {
  const { take, repository, blocks, kv, store } = await liveStore(6)
  const snapshot = await take()
  await killedEverywhere(
    (steps) =>
      restoreStore(
        snapshot,
        { trie: false },
        { kv: killAfter(kv, steps), repository, base: repository, compress: stored, step },
      ),
    () => store.identity() && assertState(store, blocks.at(-1) as TestBlock),
  )
  assertState(openStore(kv, { compress: stored }), blocks[snapshot.block.number] as TestBlock)
})

test('fetchChunks fetches missed chunks first, then hot ones, and replaces a damaged one from a second location', async () => {
  const { take, repository, objects } = await liveStore(7)
  const snapshot = await take()
  const [cold, hot, missed] = snapshot.layers[0] as [Chunk, Chunk, Chunk]
  const near = memoryRepository()
  const own = memoryRepository()
  await fetchChunks(
    { ...snapshot, hot: [hot.hash] },
    { repository, base: near.repository, wanted: new Set([chunkName(missed.hash)]), step },
  )
  const order = [missed, hot, cold].map(({ hash }) => chunkName(hash))
  assert.deepEqual(
    [...near.all.keys()].filter((name) => order.includes(name)),
    order,
  )
  objects.readAll(chunkName(hot.hash))?.reverse()
  await assert.rejects(fetchChunks(snapshot, { repository, base: own.repository, step }), {
    code: 'snapshot/damaged',
  })
  assert.equal(own.all.size, near.all.size - 1)
  await fetchChunks(snapshot, {
    repository: repository.withFallback(near.repository),
    base: own.repository,
    step,
  })
  await verifySnapshot({ ...snapshot, blocks: [] }, { ...own, compress: stored, step })
  assert.ok(
    !snapshot.blocks.some(({ hash }) => own.all.has(chunkName(hash))),
    'blocks go only into the store',
  )
})

test('prune keeps the newest snapshot with a checkpoint, and does not count one that lacks a chunk', async () => {
  const { take, repository, objects } = await liveStore(8)
  const forMasters = await take({ checkpointAt: async () => Uint8Array.of(1) })
  await take()
  const whole = await take()
  const broken = await take()
  await objects.remove(chunkName(broken.joinPoint.hash))
  await prune(repository, { keep: 1, dropGeneration: 1 }, lock)
  assert.deepEqual((await repository.list()).found, [broken, whole, forMasters])
})

test('a prune and a writer exclude each other until the lock of a killed one expires', async () => {
  let nowMs = 0
  const { objects } = memoryRepository(1, () => nowMs)
  const deps = { clock: { ...createVirtualClock(), nowMs: () => nowMs }, random: createRandom() }
  const writer = await lockRepository(objects, 'write', deps)
  await lockRepository(objects, 'write', deps)
  await assert.rejects(lockRepository(objects, 'prune', deps), { code: 'snapshot/busy' })
  nowMs = 121_000
  await lockRepository(objects, 'prune', deps)
  assert.throws(writer.check, { code: 'snapshot/busy' })
  await assert.rejects(lockRepository(objects, 'write', deps), { code: 'snapshot/busy' })
})

test('machines take turns at a scheduled job, and one takes over from a machine that was lost during a run', async () => {
  let nowMs = 0
  let lastMs = undefined as number | undefined
  const { objects } = memoryRepository(1, () => nowMs)
  const deps = { clock: { ...createVirtualClock(), nowMs: () => nowMs }, random: createRandom() }
  const ageMs = async () => (lastMs === undefined ? undefined : nowMs - lastMs)
  const claim = (job: 'create' | 'retain' = 'create') => claimRun(objects, { job, everyMs: 1e6, ageMs }, deps)
  const waitMs = async (job?: 'retain') => ((await claim(job)) as { waitMs?: number }).waitMs
  assert.equal(await waitMs(), undefined)
  assert.notEqual(await waitMs(), undefined)
  assert.equal(await waitMs('retain'), undefined)
  await (await lockRepository(objects, 'prune', deps))[Symbol.asyncDispose]()
  nowMs = 121_000
  const second = await claim()
  assert.ok('check' in second)
  await second[Symbol.asyncDispose]()
  lastMs = nowMs
  nowMs += 400_000
  assert.ok(((await waitMs()) ?? 0) >= 600_000)
  nowMs += 600_000
  assert.equal(await waitMs(), undefined)
})

test('a feed cannot be joined at a snapshot from before a gap or from another feed', async () => {
  const { take, feed, blocks } = await liveStore(9)
  const snapshot = await take()
  assert.equal((await joinCheckFromRecords(feed.log, [snapshot]))(snapshot), undefined)
  const { header } = blocks.at(-1) as TestBlock
  const startBlock = { chainConfig: '{}', hashesBelow: new Uint8Array(0) }
  await feed.publish('m1', {
    kind: 'rebase',
    after: snapshot.block,
    base: refOf(header),
    baseHeader: header.rlp,
    startBlock,
  })
  const reason = await joinCheckFromRecords(feed.log, [snapshot])
  assert.match(reason(snapshot) ?? '', /newer block/)
  assert.match(reason({ ...snapshot, feed: 'another' }) ?? '', /another feed/)
  assert.equal(reason({ ...snapshot, position: snapshot.position + 1 }), undefined)
})

test('a snapshot with another schema is rejected with a specific Fault', () => {
  for (const schema of [1, 4]) {
    const { id, bytes } = encodeManifest({ schema })
    assert.throws(() => decodeManifest(id, bytes), { code: 'snapshot/schema' })
  }
})

test('a peer serves no file outside its repository', () => {
  const { objects } = memoryRepository()
  for (const name of ['../node.key', 'chunks/../../node.key', '/etc/passwd', 'chunks/..'])
    assert.throws(
      () =>
        objectReadHandlers(objects, objects, { clock: { nowMs: () => 0 } }).getObject?.({
          name,
          offset: 0,
          callerName: 'r',
        }),
      {
        code: 'snapshot/storage',
      },
    )
})

test('estimateAvailability: two clusters that are each down 10 % of the time are both down 1 % of the time', () => {
  assert.equal(estimateAvailability({ mtbfMs: 9, mttrMs: 1, clusters: 2 }).availability, 0.99)
})

test('a prune whose lock has expired deletes nothing', async () => {
  let nowMs = 0
  const { objects, repository } = memoryRepository(1, () => nowMs)
  const clock = { ...createVirtualClock(), nowMs: () => nowMs }
  await using lapsed = await lockRepository(objects, 'prune', { clock, random: createRandom() })
  nowMs = 121_000
  const inFlight = await repository.put(Uint8Array.of(1))
  await assert.rejects(prune(repository, { keep: 1 }, lapsed), { code: 'snapshot/busy' })
  assert.ok((await repository.inventory())(inFlight))
})

test('prune drops a generation only when a later one has a complete snapshot', async () => {
  const { take, repository } = await liveStore(8)
  const old = await take()
  const late = Uint8Array.of(1)
  const joinPoint = { hash: await repository.hashOf(late), bytes: late.length }
  await repository.publish({ ...old, feed: 'next', generation: old.generation + 1, joinPoint })
  const options = { keep: 1, dropGeneration: old.generation }
  assert.equal((await prune(repository, options, lock)).removed, 0)
  await repository.put(late)
  assert.equal((await prune(repository, options, lock)).removed, 1)
})

test('a restore claims space for all layers and blocks until it ends', async () => {
  const { take, grow, repository } = await liveStore(1)
  await take({})
  await grow()
  const snapshot = await take({})
  const claims: number[] = []
  Object.assign(repository.first, { space: { check() {}, hold: (bytes: number) => claims.push(bytes) } })
  await restoreStore(
    snapshot,
    { trie: false },
    { kv: memoryKeyValue(), repository, base: repository, compress: stored, step },
  )
  const total = [...snapshot.layers.flat(), ...snapshot.blocks].reduce((sum, { bytes }) => sum + bytes, 0)
  assert.deepEqual([snapshot.layers.length, claims[0], claims.at(-1)], [2, total, 0])
  assert.ok(Number(claims.at(-2)) < total)
})

test('a snapshot has only the blocks that its store has not pruned, and restores as a pruned store', async () => {
  const { store, blocks, grow, take, repository } = await liveStore(1)
  for (let i = 0; i < 20; i++) await grow()
  await take()
  store.commit((writer) => {
    writer.pruneHistory(14, 1_000)
    writer.pruneBlocks(14, 1_000)
  })
  const snapshot = await take()
  const kv = memoryKeyValue()
  assert.equal(Number(snapshot.blocks[0]?.first), 14)
  await restoreStore(snapshot, { trie: false }, { kv, repository, base: repository, compress: stored, step })
  withView(openStore(kv, { compress: stored }), (view) => {
    assert.deepEqual([view.prunedBelow, view.first().number, view.block(13)], [14, 0, undefined])
    const hash = new Uint8Array(32)
    view.stateAt(snapshot.block.number).blockHash(3, hash)
    assert.equal(toHex(hash), blocks[3]?.header.hash)
  })
})
