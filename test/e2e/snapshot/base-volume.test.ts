/** Tests a replica's snapshot on a volume of its own. attached.e2e.test.ts runs replicas on such volumes. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { openScope } from '#base/lib/scope.ts'
import { linkObjects } from '#service/snapshot/base-volume.ts'
import { lockLocalChunks, openLocalChunks } from '#service/snapshot/locations.ts'
import { fetchChunks } from '#cluster/snapshot/restore/fetch.ts'
import { restoreIfNeeded, restoreStore } from '#cluster/snapshot/restore/restore.ts'
import { openDirectoryStorage } from '#cluster/snapshot/storage/directory.ts'
import type { Chunk } from '#store/chunks/chunk.ts'
import { chunkName, type Manifest, manifestName } from '#store/chunks/manifest.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { liveStore } from './live-store.ts'
import { memoryRepository } from './memory-objects.ts'

function temporary(t: TestContext): (...names: string[]) => string {
  const dir = mkdtempSync(join(tmpdir(), 'drover-base-'))
  t.after(() => rmSync(dir, { recursive: true }))
  return (...names) => join(dir, ...names)
}

test('a restore prefers the snapshot on its volume, reads only its join point, and writes nothing there', async () => {
  const { take, feed, repository: remote, objects } = await liveStore(9)
  const taken = await take()
  const volume = memoryRepository()
  const step = async () => {}
  const base = volume.repository
  await objects.remove(manifestName(taken.id))
  const cloned = await base.publish({ ...taken, hasPlainKeys: false })
  await fetchChunks(cloned, { repository: remote, base, step })
  const merged = [(await remote.put(Uint8Array.of(1))) as Chunk]
  await remote.publish({ ...cloned, layers: [merged], takenAtMs: cloned.takenAtMs + 1 })

  const { get } = volume.objects
  const read = [] as string[]
  const restored = [] as string[]
  volume.objects.get = (name) => (read.push(name), get(name))
  volume.life.writesLeft = 0
  const deps = { kv: memoryKeyValue(), repository: base.withFallback(remote), base, compress: stored, step }
  const restore = async (snapshot: Manifest): Promise<void> => {
    restored.push(snapshot.id)
    await restoreStore(snapshot, { trie: false }, deps)
    await fetchChunks(snapshot, deps)
  }
  await restoreIfNeeded(
    { cursor: undefined, needs: 'state', local: base, restore },
    { ...deps, feed: feed.log, log: silent },
  )
  assert.deepEqual(restored, [cloned.id])
  assert.deepEqual(
    read.filter((name) => name.startsWith('chunks/')),
    [chunkName(cloned.joinPoint.hash)],
  )
})

test('a replica refuses a volume with the snapshot of another feed, with or without a store', async () => {
  const { take, feed, repository } = await liveStore(9)
  const own = await take()
  const local = memoryRepository().repository
  await local.publish({ ...own, feed: 'f'.repeat(own.feed.length) })
  for (const cursor of [undefined, own])
    await assert.rejects(
      restoreIfNeeded(
        { cursor, needs: 'state', local, restore: () => assert.fail() },
        { feed: feed.log, repository, log: silent },
      ),
      /belongs to another feed/,
    )
})

test('linkObjects keeps repairs and deletions off the volume, and follows a change of volume', async (t) => {
  const path = temporary(t)
  const open = (name: string) => openDirectoryStorage(path(name))
  const byteOf = async (dir: string, name: string) => (await open(dir).get(name))?.[0]
  const names = ['chunks/a', 'chunks/b', 'chunks/c', 'manifests/m']
  assert.throws(() => linkObjects(path('old'), path('local')), /has no snapshot/)
  for (const name of names) await open('old').put(name, Uint8Array.of(1))
  linkObjects(path('old'), path('local'))
  await open('local').put('chunks/a', Uint8Array.of(2))
  await open('local').remove('chunks/b')
  const contents = (dir: string) => Promise.all(names.map((name) => byteOf(dir, name)))
  assert.deepEqual(await contents('old'), [1, 1, 1, 1])
  assert.deepEqual(await contents('local'), [2, undefined, 1, 1])
  for (const name of names.toSpliced(2, 1)) await open('new').put(name, Uint8Array.of(3))
  linkObjects(path('new'), path('local'))
  assert.deepEqual(await contents('local'), [2, 3, undefined, 3])
})

test('lockLocalChunks never discards a snapshot, and gives a writable volume to one replica', async (t) => {
  const path = temporary(t)
  const owner = (name: string, base?: string) => ({
    dataPath: path(name),
    basePath: base && path(base),
    snapshots: [],
  })
  const run = async (name: string, base?: string): Promise<void> => {
    await using scope = openScope('replica')
    lockLocalChunks(owner(name, base), scope)
    await openLocalChunks(owner(name)).put(Uint8Array.of(1))
    if (base) assert.throws(() => lockLocalChunks(owner('other', base), scope), { code: 'store/locked' })
  }
  for (const base of ['first', 'first', 'second']) await run('a', base)
  await run('b')
  await assert.rejects(run('b', 'third'), /already has a snapshot/)
  for (const dir of ['foreign/manifests', 'c/snapshot/backup']) mkdirSync(path(dir), { recursive: true })
  await assert.rejects(run('c', 'foreign'), /its own empty directory/)
  await assert.rejects(run('c', 'fourth'), /move backup out of it/)
  for (const dir of ['first', 'second', 'b/snapshot'])
    assert.equal(readdirSync(path(dir, 'chunks')).length, 1)
})
