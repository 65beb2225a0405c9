import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { createBufferPool } from './buffer-pool.ts'

const MIB = 1024 * 1024

test('BufferPool reuses a released buffer for any length of its size, and for one holder at a time', () => {
  const pool = createBufferPool(MIB)
  const first = pool.take(16_384)
  pool.release(first)

  assert.ok(pool.take(8_192).buffer !== first.buffer)
  assert.ok(pool.take(16_385).buffer !== first.buffer)
  assert.ok(pool.take(8_193).buffer === first.buffer)
  assert.ok(pool.take(8_193).buffer !== first.buffer)
})

test("BufferPool never shows a holder another one's bytes", async () => {
  const step = fc.record({ length: fc.nat(1_100), released: fc.option(fc.nat(8)) })
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 200, size: 'max' }), (steps) => {
      const pool = createBufferPool(4_096)
      const held: { array: Uint8Array; mark: number }[] = []
      for (const [i, { length, released }] of steps.entries()) {
        const array = pool.take(length)
        assert.equal(array.length, length)
        assert.ok(new Uint8Array(array.buffer).every((byte) => byte === 0))
        held.push({ array: array.fill(i + 1), mark: i + 1 })

        for (const { array, mark } of released === null ? [] : held.splice(released, 2)) {
          assert.ok(array.every((byte) => byte === mark))
          pool.release(array)
        }
      }
    }),
  )
})

test('BufferPool zeroes even an array that it does not keep', () => {
  const pool = createBufferPool(0)
  for (const length of [10, MIB + 1]) {
    const array = pool.take(length).fill(7)
    pool.release(array)
    assert.ok(!array.includes(7))
  }
})

test('BufferPool keeps a limited size, and makes room for another size of buffer', () => {
  const pool = createBufferPool(4_096)
  const takeMany = (length: number): Uint8Array[] => Array.from({ length: 8 }, () => pool.take(length))
  const countReused = (released: readonly Uint8Array[], length: number): number =>
    takeMany(length).filter(({ buffer }) => released.some((array) => array.buffer === buffer)).length

  const small = takeMany(1_024)
  const large = pool.take(2_048)
  for (const array of [...small, large]) pool.release(array)

  assert.deepEqual([countReused(small, 1_024), countReused([large], 2_048)], [2, 1])
})

test('BufferPool rejects a subarray, and a second release even after the buffer has a new holder', () => {
  const pool = createBufferPool(MIB)
  const array = pool.take(1_000)
  assert.throws(() => pool.release(array.subarray(1)), /as it was taken/)

  pool.release(array)
  const next = pool.take(1_000).fill(7)
  assert.throws(() => pool.release(array), /only once/)
  assert.equal(next[0], 7)
})
