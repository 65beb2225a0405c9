/** Tests the chunk fetcher while the replica's store and snapshot locations change under it. */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { Fault } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { runChunkFetcher } from '#cluster/snapshot/restore/chunk-fetcher.ts'
import type { StateSyncMarker } from '#store/base-state/sync-marker.ts'
import { END_KEY, FIRST_KEY } from '#store/base-state/entries.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { chunkName, type Manifest, manifestName } from '#store/chunks/manifest.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import '#test/support/wasm.ts'
import { memoryRepository } from './memory-objects.ts'

const CHUNKS = 20
const LONG_MS = 20_000

/** Sets up a store of an attached cluster, and a location with a snapshot of its finalized block. */
async function replica(t: TestContext) {
  const chain = createChainBuilder()
  const location = memoryRepository()
  const own = memoryRepository()
  const clock = createVirtualClock()
  const { header } = chain.genesis
  const store = openStore(memoryKeyValue(), { compress: stored })
  const start = { header, hashesBelow: new Uint8Array(0) }
  store.initialise(chain.identity, start)
  const blobs: Blob[] = []
  for (let i = 0; i < CHUNKS; i++) blobs.push(await location.repository.put(Uint8Array.of(i)))
  const [joinPoint, ...layer] = blobs
  const fields = {
    block: refOf(header),
    hasPlainKeys: false,
    joinPoint,
    layers: [layer],
    blocks: [],
    hot: [],
  }
  const snapshot = await location.repository.publish(fields as unknown as Manifest)
  const world = {
    /** The key that state sync has reached. */
    copiedTo: undefined as Uint8Array | undefined,
    /** Runs before each chunk is served. */
    onChunk(_given: number): void {},
    stalls: [] as string[],
  }
  const { get } = location.objects
  let given = 0
  location.objects.get = async (name) => {
    if (name.startsWith('chunks/')) world.onChunk(given++)
    return get(name)
  }
  const copied = () => world.copiedTo && ({ next: world.copiedTo } as StateSyncMarker)
  const keep = (options: { readonly keepsCopy: boolean }): void =>
    void runChunkFetcher(
      options,
      {
        store: { view: () => ({ ...store.view(), stateSyncMarker: copied }) },
        repository: location.repository,
        base: own.repository,
        wanted: new Set(),
        clock,
        log: silent,
        sharedStatus: { setBaseProgress() {} },
        onStalled: (reason) => reason && world.stalls.push(reason),
      },
      t.signal,
    ).catch((error: unknown) => assert.equal(error, t.signal.reason))
  const chunksHere = (): number => blobs.filter(({ hash }) => own.all.has(chunkName(hash))).length
  const isReadyToRebase = (): boolean => own.all.has(manifestName(snapshot.id))
  return { store, start, location, snapshot, world, clock, keep, chunksHere, isReadyToRebase }
}

test('a replica keeps its fully synced state unless an option names a snapshot location', async (t) => {
  for (const keepsCopy of [true, false]) {
    const { world, clock, keep, chunksHere, isReadyToRebase } = await replica(t)
    world.copiedTo = END_KEY
    keep({ keepsCopy })
    await clock.advance(LONG_MS)
    assert.deepEqual([chunksHere(), isReadyToRebase()], keepsCopy ? [0, false] : [CHUNKS, true])
  }
})

test('a replica with an unfinished state sync downloads a snapshot', async (t) => {
  const { world, clock, keep, isReadyToRebase } = await replica(t)
  world.copiedTo = FIRST_KEY
  keep({ keepsCopy: true })
  await clock.advance(LONG_MS)
  assert.ok(isReadyToRebase())
})

test('if state sync completes during a snapshot download, the synced state stays and the chunks are deleted', async (t) => {
  const { world, clock, keep, chunksHere, isReadyToRebase } = await replica(t)
  world.onChunk = () => (world.copiedTo = END_KEY)
  keep({ keepsCopy: true })
  await clock.advance(LONG_MS)
  assert.deepEqual([chunksHere(), isReadyToRebase()], [0, false])
})

test('the chunks of a partly downloaded snapshot are kept while no location offers it', async (t) => {
  const { location, snapshot, world, clock, keep, chunksHere } = await replica(t)
  world.onChunk = (given) => {
    if (given < CHUNKS / 2) return
    location.all.delete(manifestName(snapshot.id))
    throw new Fault('snapshot/storage', 'the server has left')
  }
  keep({ keepsCopy: false })
  await clock.advance(LONG_MS)
  assert.equal(chunksHere(), CHUNKS / 2)
})

test('a store reset at a feed gap cancels the download without reporting a stall', async (t) => {
  const { store, start, snapshot, world, clock, keep } = await replica(t)
  store.commit((writer) => writer.setBaseSnapshot(snapshot))
  let fetched = 0
  world.onChunk = (given) => {
    fetched++
    if (given > 0) return
    store.commit((writer) =>
      writer.restartAt({ ...start, header: createChainBuilder({ number: 500 }).genesis.header }),
    )
    store.finishRestart()
  }
  keep({ keepsCopy: false })
  await clock.advance(LONG_MS)
  assert.ok(fetched < CHUNKS / 2, `${fetched} chunks were fetched`)
  assert.deepEqual(world.stalls, [])
})
