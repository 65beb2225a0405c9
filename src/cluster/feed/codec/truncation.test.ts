import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { digestOf, hasLost, lastCommon } from './truncation.ts'

const refAt = (position: number, text: string) => ({ position, digest: digestOf(utf8(text)) })

async function feedOf(...texts: string[]) {
  const feed = createMemoryRecordLog()
  await feed.append(texts.map(utf8))
  return feed
}

test('hasLost is true for a lower end and for another digest', async () => {
  const feed = await feedOf('a', 'b')
  const refs = [refAt(1, 'b'), refAt(1, 'x'), refAt(2, 'c')]
  assert.deepEqual(await Promise.all(refs.map((ref) => hasLost(feed, ref))), [false, true, true])
})

test('hasLost and lastCommon fail instead of taking an empty read for a loss', async () => {
  const feed = { ...(await feedOf('a', 'b')), read: async () => [] }
  await assert.rejects(hasLost(feed, refAt(1, 'b')), { code: 'feed/lost' })
  await assert.rejects(lastCommon(feed, [refAt(0, 'a'), refAt(1, 'b')]), { code: 'feed/lost' })
})

test('hasLost is false for a record that is trimmed during the check', async () => {
  const feed = await feedOf('a', 'b')
  const before = await feed.bounds()
  await feed.trim(2)
  assert.equal(await hasLost({ ...feed, bounds: async () => before }, refAt(1, 'b')), false)
})
