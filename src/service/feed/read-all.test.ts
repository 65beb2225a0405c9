import assert from 'node:assert/strict'
import test from 'node:test'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { recordsBetween } from '#cluster/snapshot/repository/feed-coverage.ts'
import { readAll } from './read-all.ts'

/** Returns a feed that reports one record, but has lost it. */
function shrunkFeed(): RecordLog {
  const log = createMemoryRecordLog()
  let reads = 0
  return {
    ...log,
    bounds: async () => ({ first: 0, next: 1 }),
    read: (...args) => (++reads > 1 ? assert.fail('it reads again') : log.read(...args)),
  }
}

test('a scan of a feed that has lost its tail meanwhile fails, instead of spinning or ending early', async () => {
  const lost = { code: 'feed/lost' }
  await assert.rejects(
    readAll(shrunkFeed(), 'records', () => {}),
    lost,
  )
  await assert.rejects(recordsBetween(shrunkFeed(), 0, 1).next(), lost)
})
