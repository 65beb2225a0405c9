import assert from 'node:assert/strict'
import test from 'node:test'
import type { Manifest } from '#store/chunks/manifest.ts'
import { describeSharedBases, describeVerified } from './coverage.ts'

const snapshot = (id: string, base: string, checkedAtMs?: number): Manifest =>
  ({
    id,
    takenAtMs: 7_200_000,
    checkedAtMs,
    layers: [[{ hash: base }], [{ hash: id }]],
  }) as unknown as Manifest

test('describeVerified claims nothing about the layers that were not read back', () => {
  assert.match(describeVerified(snapshot('a', 'x'), 7_200_000), /^its whole state/)
  assert.match(describeVerified(snapshot('b', 'x', 1), 7_200_001), /^only its new layer.* checked 2.* ago/)
})

test('describeSharedBases names the snapshots that one damaged chunk would affect', () => {
  assert.deepEqual(describeSharedBases([snapshot('c', 'y'), snapshot('b', 'x', 1), snapshot('a', 'x')]), [
    'b, a share one base, so damage to it affects all of them',
  ])
})
