import assert from 'node:assert/strict'
import test from 'node:test'
import { nearest } from './nearest.ts'

test('nearest corrects swapped, missing and extra letters, and ignores unrelated names', () => {
  const known = ['port', 'host', 'datadir', 'block-time']
  assert.deepEqual(
    ['prot', 'dtadir', 'block-times', 'xyzzy'].map((word) => nearest(word, known)),
    ['port', 'datadir', 'block-time', undefined],
  )
})
