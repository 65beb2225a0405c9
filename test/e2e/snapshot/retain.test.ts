import assert from 'node:assert/strict'
import test from 'node:test'
import { retentionConstraints } from '#service/snapshot/retain.ts'
import { createMemoryRecordLog } from '#io/testing/memory-record-log.ts'
import { chunkName } from '#store/chunks/manifest.ts'
import '#test/support/wasm.ts'
import { encodeRecord } from '#feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#net/versions.ts'
import { memoryRepository } from './memory-objects.ts'

const HOUR_MS = 3_600_000

test('the feed is retained back to the newest node backup that has all its chunks', async () => {
  const [feed, { repository, objects }] = [createMemoryRecordLog(), memoryRepository()]
  const envelope = {
    schema: RECORD_VERSIONS_WRITTEN.to,
    cluster: 'test',
    producer: 'm1',
    epoch: 1,
    incarnation: 1n,
  }
  // The record at position n was written in hour n.
  await feed.append(
    Array.from({ length: 10 }, (_, hour) =>
      encodeRecord({
        ...envelope,
        sequence: hour + 1,
        writtenAtMs: hour * HOUR_MS,
        body: { kind: 'schemaRaise' },
      }),
    ),
  )
  const copyAt = async (hour: number): Promise<string> => {
    const blob = await repository.put(Uint8Array.of(hour))
    const files = [{ path: 'state', mode: 0o600, blobs: [blob] }]
    await repository.publish('clients', { name: 'geth', takenAtMs: hour * HOUR_MS, files })
    return chunkName(blob.hash)
  }
  const keptFrom = async (): Promise<number> =>
    Math.min(
      ...(
        await retentionConstraints(
          [],
          { retainAgeMs: 0 },
          { repository, feed, retry: (request) => request() },
        )
      ).map(([, position]) => position),
    )
  const [, , newest] = [await copyAt(2), await copyAt(4), await copyAt(8)]
  assert.equal(await keptFrom(), 8)
  await objects.remove(newest)
  assert.equal(await keptFrom(), 4)
})
