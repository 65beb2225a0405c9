/** An empty or incomplete reply of the storage or the feed never leads to a deletion. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import '#test/support/wasm.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { ObjectInfo } from '#base/io/storage/object-store.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#cluster/net/versions.ts'
import { openS3 } from '#cluster/snapshot/storage/s3.ts'
import { memoryRepository } from '#test/e2e/snapshot/memory-objects.ts'
import { positionAt } from './feed-coverage.ts'
import { lockRepository } from './lock.ts'
import { prune } from './prune.ts'

for (const [what, alter] of [
  ['is empty', () => []],
  ['ends early', (listed) => listed.slice(0, -1)],
] satisfies [string, (listed: readonly ObjectInfo[]) => ObjectInfo[]][])
  test(`prune deletes nothing if the listing of manifests ${what}`, async () => {
    const { all, objects, repository } = memoryRepository()
    await repository.put(Uint8Array.of(1))
    const before = [...all.keys()]
    const { list } = objects
    objects.list = async (folder) => (folder === 'manifests' ? alter(await list(folder)) : list(folder))

    await assert.rejects(prune(repository, { keep: 1 }, { check() {} }), { code: 'snapshot/storage' })
    assert.deepEqual([...all.keys()], before)
  })

test('Repository.listAll fails if a listed manifest is not found, but skips a damaged one', async () => {
  const { objects, repository } = memoryRepository()
  await objects.put(`manifests/${'a'.repeat(64)}`, Uint8Array.of(1))
  assert.deepEqual(await repository.listAll(), [])

  objects.get = async () => undefined
  await assert.rejects(repository.listAll(), /is missing from/)
})

test('lockRepository fails if the listing lacks its own lock, and leaves no lock behind', async () => {
  const { all, objects } = memoryRepository()
  const deps = { clock: createVirtualClock(), random: createRandom() }
  await assert.rejects(lockRepository({ ...objects, list: async () => [] }, 'prune', deps), {
    code: 'snapshot/storage',
  })
  assert.equal(all.size, 0)
})

test('a listing of a bucket fails if it is truncated and names no next page', async (t) => {
  const page = '<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>'
  const server = createServer((_, response) => response.end(page)).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  Object.assign(process.env, { AWS_ACCESS_KEY_ID: 'test', AWS_SECRET_ACCESS_KEY: 'test', AWS_PROFILE: '' })

  const bucket = openS3(
    's3://bucket/a',
    `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    t.signal,
  )
  await assert.rejects(bucket.list('manifests'), { code: 'snapshot/storage', message: /last page/ })
})

/** Creates a feed of records with these times, which returns one record for each read. */
async function feedWrittenAt(...times: (number | undefined)[]) {
  const feed = createMemoryRecordLog()
  const envelope = {
    schema: RECORD_VERSIONS_WRITTEN.to,
    cluster: 'c',
    producer: 'p',
    epoch: 1,
    incarnation: 1n,
  }
  await feed.append(
    times.map((writtenAtMs, sequence) =>
      encodeRecord({
        ...envelope,
        sequence,
        ...(writtenAtMs && { writtenAtMs }),
        body: { kind: 'schemaRaise' },
      }),
    ),
  )
  return { ...feed, read: (from: number) => feed.read(from, { maxBytes: 1 }) }
}

test('positionAt does not take a record without a time for an old one', async () => {
  assert.equal(await positionAt(await feedWrittenAt(10, 100, undefined, 100, 100), 50), 1)
  assert.equal(await positionAt(await feedWrittenAt(100, undefined), 50), 0)
  assert.equal(await positionAt(await feedWrittenAt(10, 10, undefined, 10, 100), 50), 4)
})

test('positionAt fails on an empty read', async () => {
  const feed = { ...(await feedWrittenAt(100, 100)), read: async () => [] }
  await assert.rejects(positionAt(feed, 50), { code: 'feed/lost' })
})
