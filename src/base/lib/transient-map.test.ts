import assert from 'node:assert/strict'
import test from 'node:test'
import { TransientMap } from './transient-map.ts'

test('TransientMap keeps the same entries and order as a Map across many rebuilds', () => {
  const ours = new TransientMap<number, number>()
  const plain = new Map<number, number>()
  for (let id = 0; id < 5_000; id++) {
    for (const map of [ours, plain]) {
      map.set(id, -id)
      if (id % 700 !== 0) map.delete(id - 5)
    }
    assert.deepEqual(
      ours.keys().map((key) => [key, ours.get(key)]),
      [...plain],
    )
  }
})
