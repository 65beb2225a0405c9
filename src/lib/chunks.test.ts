import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createChunks } from './chunks.ts'

test('BufferPool reuses a released buffer for one holder at a time', () => {
  const chunks = createChunks(8, 2)
  const first = chunks.take()
  const second = chunks.take()
  assert.notEqual(first, second)
  chunks.give(first)
  assert.equal(chunks.take(), first)
  assert.notEqual(chunks.take(), first)
})

test('BufferPool zeroes a buffer on release', () => {
  const chunks = createChunks(8, 1)
  const [kept, left] = [chunks.take().fill(7), chunks.take().fill(7)]
  chunks.give(kept)
  chunks.give(left)
  assert.deepEqual([...kept, ...left], Array(16).fill(0))
})

test('BufferPool retains at most keptMax buffers', () => {
  const chunks = createChunks(8, 1)
  const [first, second] = [chunks.take(), chunks.take()]
  chunks.give(first)
  chunks.give(second)
  assert.equal(chunks.take(), first)
  assert.notEqual(chunks.take(), second)
})

test('BufferPool asserts on a double release or a partial buffer', () => {
  const chunks = createChunks(8, 4)
  const chunk = chunks.take()
  assert.throws(() => chunks.give(chunk.subarray(1)), /whole/)
  chunks.give(chunk)
  assert.throws(() => chunks.give(chunk), /once/)
})
