import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createBufferPool } from './buffer-pool.ts'

test('BufferPool reuses a released buffer for one holder at a time', () => {
  const chunks = createBufferPool(8, 2)
  const first = chunks.acquire()
  const second = chunks.acquire()
  assert.notEqual(first, second)
  chunks.release(first)
  assert.equal(chunks.acquire(), first)
  assert.notEqual(chunks.acquire(), first)
})

test('BufferPool zeroes a buffer on release', () => {
  const chunks = createBufferPool(8, 1)
  const [kept, left] = [chunks.acquire().fill(7), chunks.acquire().fill(7)]
  chunks.release(kept)
  chunks.release(left)
  assert.deepEqual([...kept, ...left], Array(16).fill(0))
})

test('BufferPool retains at most keptMax buffers', () => {
  const chunks = createBufferPool(8, 1)
  const [first, second] = [chunks.acquire(), chunks.acquire()]
  chunks.release(first)
  chunks.release(second)
  assert.equal(chunks.acquire(), first)
  assert.notEqual(chunks.acquire(), second)
})

test('BufferPool asserts on a double release or a partial buffer', () => {
  const chunks = createBufferPool(8, 4)
  const chunk = chunks.acquire()
  assert.throws(() => chunks.release(chunk.subarray(1)), /whole/)
  chunks.release(chunk)
  assert.throws(() => chunks.release(chunk), /once/)
})
