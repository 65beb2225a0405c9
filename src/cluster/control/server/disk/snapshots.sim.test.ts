import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { entryData, Store } from '#cluster/control/server/store/store.ts'
import { createSimFixture } from '#sim/control/testing/fixture.ts'
import { type Manifest, decodePeerMessage, type SnapshotFile } from '#cluster/control/codec/raft-messages.ts'
import { initialManifest } from './data-dir.ts'
import { readMetadataFile } from './metadata-file.ts'
import { encodeChunks, readChunk } from './snapshot-file.ts'
import { MANIFEST, nextKind, Snapshots } from './snapshots.ts'

const FIRST = initialManifest([{ id: 1, address: 'a:1' }])

/** Creates a member's store and data directory, with a full snapshot of 20 keys. */
async function memberIn(t: TestContext, value = 'ü') {
  const deps = createSimFixture(t, value.length).newDisk()
  const store = new Store(FIRST)
  const snapshots = new Snapshots(FIRST, 200, deps)
  const put = (key: number, value: string | null): void => {
    const order = { kind: 'run', commands: [{ kind: 'write', puts: [{ key: `k${key}`, value }] }] }
    store.apply(
      entryData({ bytesMax: 1e9, leasesMax: 1, sessionsMax: 1, firstId: 0 }, [JSON.stringify(order)]),
    )
  }
  const take = () => snapshots.create(store, { ...FIRST.mark, index: store.revision, term: 7 })
  const rows = (of = store) => of.list('', 1_000)
  const restored = async () => {
    const manifest = (await readMetadataFile(MANIFEST, deps)) as Manifest
    const fresh = new Store(manifest)
    await new Snapshots(manifest, 200, deps).restore(fresh)
    return rows(fresh)
  }
  const give = async (name: string, offset: number) => (await snapshots.chunk(name, offset)) as Uint8Array
  for (let key = 0; key < 20; key++) put(key, value)
  await take()
  return {
    ...deps,
    store,
    snapshots,
    put,
    take,
    rows,
    restored,
    give,
    full: snapshots.manifest.files[0] as SnapshotFile,
  }
}

test('nextKind limits increments to half of the full file, not twice its size', () => {
  const files = [1_000, 300].map((bytes) => ({ name: '', bytes }))
  assert.deepEqual(
    [200, 201].map((changed) => nextKind(files, { changed, live: 5_000 })),
    ['increment', 'full'],
  )
})

test('restore rebuilds the state from at most 1.5 times the live data, and no unused file remains', async (t) => {
  const { put, take, snapshots, store, disk, random, rows, restored } = await memberIn(t)
  const lengths = new Set<number>()
  for (let round = 0; round < 150; round++) {
    for (let i = 0; i < 3; i++)
      put(random.between(0, 19), round % 50 > 30 ? null : '€'.repeat(random.between(0, 200)))
    await take()
    const { files } = snapshots.manifest
    lengths.add(files.length)
    assert.ok(files.reduce((sum, { bytes }) => sum + bytes, 0) <= 1.5 * store.keys.bytes)
    assert.deepEqual(await disk.list(), [MANIFEST, ...files.map(({ name }) => name)].sort())
    assert.deepEqual(await restored(), rows())
  }
  assert.ok(lengths.has(1) && lengths.has(3))
})

test('a snapshot captures the state, index and term at its start while writes continue', async (t) => {
  const member = await memberIn(t)
  member.put(1, 'before')
  const before = member.rows()
  const snapshotting = member.take()
  member.put(1, 'meanwhile')
  await snapshotting
  assert.deepEqual(await member.restored(), before)
  assert.deepEqual(((await readMetadataFile(MANIFEST, member)) as Manifest).mark, {
    ...FIRST.mark,
    index: 21,
    term: 7,
  })
  await member.take()
  assert.deepEqual(await member.restored(), member.rows())
})

test('restore ignores a leftover increment that is older than the full file', async (t) => {
  const { put, take, disk, rows, restored } = await memberIn(t)
  disk.remove = () => Promise.reject(new Error('in use'))
  put(1, 'old')
  await take()
  put(1, 'new'.repeat(500))
  await take()
  assert.equal((await disk.list()).length, 4)
  assert.deepEqual(await restored(), rows())
})

test('a pinned snapshot is kept for a while after a newer one replaces it', async (t) => {
  const { put, take, snapshots, full, clock, disk } = await memberIn(t)
  snapshots.pin()
  for (const isKept of [true, false]) {
    put(1, 'long'.repeat(500))
    await take()
    assert.equal((await disk.list()).includes(full.name), isKept)
    await clock.sleep(11_000)
  }
})

test('fetch resumes after an interruption at any byte, and the old snapshot stays valid until it completes', async (t) => {
  const leader = await memberIn(t)
  const follower = await memberIn(t, 'old')
  const manifest = leader.snapshots.pin()
  await follower.snapshots.fetch(manifest, leader.give)
  for (let cut = 0; cut < leader.full.bytes; cut++) {
    await (await follower.disk.open(leader.full.name)).truncate(cut)
    await follower.snapshots.fetch(manifest, (name, offset) => {
      assert.ok(offset > cut - 240, 'at most one chunk is fetched again')
      return leader.give(name, offset)
    })
  }
  assert.deepEqual(await follower.restored(), follower.rows())
  await follower.snapshots.adopt(manifest)
  follower.hardware.crash()
  assert.deepEqual(await follower.restored(), leader.rows())
})

test('a misplaced chunk, a corrupted byte and a truncated file are rejected', async (t) => {
  const leader = await memberIn(t)
  const follower = await memberIn(t, 'old')
  await assert.rejects(
    follower.snapshots.fetch(leader.snapshots.pin(), (name) => leader.give(name, 0)),
    { code: 'handshake/protocol' },
  )
  for (const name of [leader.full.name, MANIFEST]) {
    const whole = (await leader.disk.readAll(name)) as Uint8Array
    for (const [at, byte] of whole.entries()) {
      for (const spoilt of [whole.with(at, byte ^ 1), whole.slice(0, at)]) {
        await leader.disk.replace(name, spoilt)
        await assert.rejects(leader.restored(), { code: 'control/damaged' })
      }
    }
    await leader.disk.replace(name, whole)
  }
})

test('readChunk reads at offsets beyond 4 GiB', async (t) => {
  const { disk, checksum } = createSimFixture(t).newDisk()
  const [chunk = new Uint8Array()] = encodeChunks(
    [[{ key: 'k', value: '', revision: 1, lease: 0 }]],
    1,
    checksum,
  )
  const read = async (offset: number, length: number) => chunk.subarray(0, offset === 2 ** 32 ? length : 0)
  assert.deepEqual(await readChunk({ ...(await disk.open('far')), read }, 2 ** 32, checksum), chunk)
})

test('decodePeerMessage rejects a manifest that names a file outside the data directory', () => {
  const message = { from: 1, to: 2, term: 1, body: { kind: 'snapshot', mark: FIRST.mark } }
  const read = (name: string) =>
    decodePeerMessage({ id: 0, content: { message, manifest: { ...FIRST, files: [{ name, bytes: 1 }] } } }, 1)
  const good = 'snapshot-1-0123456789abcdef.full'
  read(good)
  for (const name of [`../${good}`, `/${good}`, MANIFEST])
    assert.throws(() => read(name), { code: 'handshake/protocol' })
})

test('a snapshot that fails on a full disk leaves no file behind', async (t) => {
  const { put, take, disk, hardware } = await memberIn(t)
  const before = await disk.list()
  for (let key = 0; key < 20; key++) put(key, 'changed')
  hardware.onNextWrite(() => (hardware.faults.full = true))
  await assert.rejects(take(), { code: 'disk/full' })
  assert.deepEqual(await disk.list(), before)
})
