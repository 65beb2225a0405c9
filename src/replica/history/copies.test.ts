import assert from 'node:assert/strict'
import { test } from 'node:test'
import { soleHolder } from './copies.ts'

test('soleHolder names a source only if it alone has history that the replica lacks within its window', () => {
  const holderOf = (froms: number[], servedFrom: number, wantedFrom: number) =>
    soleHolder(
      froms.map((from) => ({ from })),
      { servedFrom, wantedFrom },
    )?.from

  assert.equal(holderOf([10, 500], 900, 0), 10)
  assert.equal(holderOf([10, 10], 900, 0), undefined)
  assert.equal(holderOf([10, 500], 900, 600), undefined, 'both have what is in the window')
  assert.equal(holderOf([10], 600, 600), undefined, 'the window is full')
  assert.equal(holderOf([], 900, 0), undefined, 'no source has older history')
})
