import assert from 'node:assert/strict'
import test from 'node:test'
import { type Result, violationsOf } from './verdict.ts'

/** A phase that writes 100 bytes and reads one page for each unit, in 100 MB. */
function result(size: number, unit: Result['unit'], changes: Partial<Result> = {}): Result {
  const usage = { seconds: 1, cpuSeconds: 1, readBytes: 4_096 * size, writtenBytes: 100 * size }
  return { ...usage, anonymousBytes: 1e8, phase: unit, unit, size, count: size, ...changes }
}

const SMALLEST = [result(10, 'entry'), result(10, 'read'), result(10, 'block')]

test('violationsOf accepts results at each threshold', () => {
  const largest = [
    result(100, 'entry', { writtenBytes: 15_000, anonymousBytes: 1.5e8 }),
    result(100, 'read', { readBytes: 4_096 * 150 }),
    result(100, 'block', { writtenBytes: 20_000 }),
  ]
  assert.deepEqual(violationsOf([...SMALLEST, ...largest]), [])
})

test('violationsOf names each threshold that is exceeded, in whatever order the sizes ran', () => {
  const larger = [
    result(100, 'entry', { writtenBytes: 15_100 }),
    result(30, 'read', { readBytes: 4_096 * 48 }),
    result(100, 'block', { anonymousBytes: 2e8 }),
  ]
  assert.deepEqual(violationsOf([...larger, ...SMALLEST]), [
    'entry at 100 M: what it writes for each entry, divided by that at 10 M, is 1.51, above 1.5',
    'read at 30 M: the number of pages for each read is 1.60, above 1.5',
    'block at 100 M: anonymous memory, divided by that at 10 M, is 2.00, above 1.5',
  ])
})

test('violationsOf fails a run in which the kernel counted no writes, as on tmpfs', () => {
  assert.match(violationsOf([result(10, 'entry', { writtenBytes: 0 })]).join(), /is NaN/)
})
