import assert from 'node:assert/strict'
import test from 'node:test'
import type { Manifest } from '#store/chunks/manifest.ts'
import { describeSharedBases } from './coverage.ts'

const snapshot = (id: string, base: string): Manifest =>
  ({ id, layers: [[{ hash: base }], [{ hash: id }]] }) as unknown as Manifest

test('describeSharedBases names the snapshots that one damaged chunk would affect', () => {
  assert.deepEqual(describeSharedBases([snapshot('c', 'y'), snapshot('b', 'x'), snapshot('a', 'x')]), [
    'b, a share one base, so damage to it affects all of them',
  ])
})
