import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createChunks } from './chunks.ts'

test('a returned chunk is reused, and only once at a time', () => {
  const chunks = createChunks(8, 2)
  const first = chunks.take()
  const second = chunks.take()
  assert.notEqual(first, second)
  chunks.give(first)
  assert.equal(chunks.take(), first)
  assert.notEqual(chunks.take(), first)
})

test('a reader that comes after a chunk was given back sees nothing of it', () => {
  const chunks = createChunks(8, 1)
  const [kept, left] = [chunks.take().fill(7), chunks.take().fill(7)]
  chunks.give(kept)
  chunks.give(left)
  assert.deepEqual([...kept, ...left], Array(16).fill(0))
})

test('no more are kept than there may be', () => {
  const chunks = createChunks(8, 1)
  const [first, second] = [chunks.take(), chunks.take()]
  chunks.give(first)
  chunks.give(second)
  assert.equal(chunks.take(), first)
  assert.notEqual(chunks.take(), second)
})

test('returning a chunk twice, or a part of one, is a bug', () => {
  const chunks = createChunks(8, 4)
  const chunk = chunks.take()
  assert.throws(() => chunks.give(chunk.subarray(1)), /whole/)
  chunks.give(chunk)
  assert.throws(() => chunks.give(chunk), /once/)
})
