import assert from 'node:assert/strict'
import test from 'node:test'
import { outOfRangeFault } from './record-log.ts'

test('outOfRangeFault does not report feed/too-old for a position that the leader has', () => {
  assert.deepEqual(
    [9, 10, 20, 21].map((from) => outOfRangeFault(from, { first: 10, next: 20 }).code),
    ['feed/too-old', 'feed/lost', 'feed/lost', 'feed/lost'],
  )
})
