import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { headAt } from '#gateway/testing/stub-replica.ts'
import { CHARACTERS_MAX, CACHED_FILTERS_MAX, FilterCache } from './filter-cache.ts'

/** The id of each filter is its index. */
function cacheWith(params: readonly unknown[]): FilterCache {
  const known = new FilterCache({ pending: { subscribe: () => () => {} }, clock: createVirtualClock() })
  const cursor = { from: headAt(5), atMs: 0, offsets: [], transaction: 0, sinceMs: 0 }
  for (const [i, param] of params.entries()) known.put(`${i}`, { kind: 'logs', param, reads: 0, cursor })
  return known
}

test('FilterCache evicts the oldest filter when it holds too many', () => {
  const known = cacheWith(Array(CACHED_FILTERS_MAX + 1).fill({}))
  assert.deepEqual([known.get('0')?.kind, known.get('1')?.kind], [undefined, 'logs'])
})

test('FilterCache evicts the oldest filter when the criteria exceed their size limit', () => {
  const half = 'x'.repeat(CHARACTERS_MAX / 2)
  const known = cacheWith([half, half])
  assert.deepEqual([known.get('0')?.kind, known.get('1')?.kind], [undefined, 'logs'])
})
