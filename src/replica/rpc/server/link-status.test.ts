import assert from 'node:assert/strict'
import test from 'node:test'
import type { StoreView } from '#store/store-view.ts'
import { indexProgress } from './link-status.ts'

test('indexProgress reports progress and an estimate only while the log index is far behind', () => {
  const heads = { head: { number: 2_000 } } as StoreView['heads']
  const at = (indexed: number) =>
    indexProgress({ heads, indexed, chainFrom: 1_001 }, { indexUs: () => 4_000 })
  assert.deepEqual(at(1_250), { what: 'index', permille: 250, secondsLeft: 3 })
  assert.equal(at(1_990), undefined)
})
