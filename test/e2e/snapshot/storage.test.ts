/** Runs the same object storage checks against a directory and a real S3 server. */
import assert from 'node:assert/strict'
import { getRandomValues } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { openRepository, type LocationSettings } from '#service/snapshot/locations.ts'
import { fetchChunks } from '#cluster/snapshot/restore/fetch.ts'
import { openDirectoryStorage } from '#cluster/snapshot/storage/directory.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startS3 } from './s3-server.ts'

function folderFor(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), 'drover-locations-'))
  t.after(() => rmSync(dir, { recursive: true }))
  return dir
}

async function assertStoresObjects(
  t: TestContext,
  location: string,
  more: Partial<LocationSettings> = {},
): Promise<void> {
  const repository = await openRepository(
    { ...NO_SECURITY, snapshots: [location], s3Endpoint: undefined, freeDiskBytesMin: 0, ...more },
    t.signal,
  )
  const { first } = repository
  assert.deepEqual([await first.list('chunks'), await first.get('chunks/none')], [[], undefined])
  const content = new Uint8Array(9 << 20)
  getRandomValues(content.subarray(-100))
  const blob = await repository.put(content)
  assert.deepEqual(new Uint8Array(await repository.get(blob)), content)
  assert.ok((await repository.inventory())(blob))
  await first.put(`chunks/${blob.hash}`, Uint8Array.of(1))
  await assert.rejects(repository.get(blob), { code: 'snapshot/damaged' })
  for (let i = 0; i < 2; i++) await first.remove(`chunks/${blob.hash}`)
  assert.deepEqual(await first.list('chunks'), [])
}

test('a directory stores objects', (t) => assertStoresObjects(t, join(folderFor(t), 'new')))

test('a directory on a full disk rejects a chunk, but still accepts the lock of a prune', async (t) => {
  const folder = openDirectoryStorage(folderFor(t), Number.MAX_SAFE_INTEGER)
  await assert.rejects(folder.put('chunks/a', new Uint8Array(1 << 20)), {
    code: 'snapshot/storage',
    message: /free some space/,
  })
  await folder.put('locks/a', Uint8Array.of(1))
  assert.deepEqual(await folder.list('chunks'), [])
})

test('the download of a snapshot that cannot fit does not start', async (t) => {
  const settings = { ...NO_SECURITY, s3Endpoint: undefined, freeDiskBytesMin: 0 }
  const open = () => openRepository({ ...settings, snapshots: [folderFor(t)] }, t.signal)
  const repository = await open()
  const base = await open()
  const joinPoint = await repository.put(Uint8Array.of(1))
  const manifest = { joinPoint, layers: [[{ hash: 'large', bytes: 1e15 }]], blocks: [], hot: [] }
  await assert.rejects(fetchChunks(manifest as never, { repository, base, async step() {} }), {
    code: 'store/disk-low',
  })
  assert.deepEqual(await base.first.list('chunks'), [])
})

test('a peer is read-only', async (t) => {
  const settings = { ...NO_SECURITY, snapshots: ['peer:127.0.0.1:1'], s3Endpoint: undefined }
  const { first } = await openRepository(settings, t.signal)
  for (const write of [() => first.put('chunks/a', Uint8Array.of(1)), () => first.remove('chunks/a')])
    await assert.rejects(write, { code: 'snapshot/storage', message: /is read-only/ })
})

test('S3 stores objects', needs('s3'), async (t) => {
  const { location, endpoint, stop } = await startS3(folderFor(t))
  t.after(stop)
  await assertStoresObjects(t, location, { s3Endpoint: endpoint })
  await assert.rejects(assertStoresObjects(t, 's3://no-such-bucket', { s3Endpoint: endpoint }), {
    code: 'snapshot/storage',
  })
})
