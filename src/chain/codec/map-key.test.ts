import assert from 'node:assert/strict'
import test from 'node:test'
import { addressKey, wordKey } from './map-key.ts'

for (const [what, keyOf, length] of [
  ['an address', addressKey, 20],
  ['a word', wordKey, 32],
] as const)
  test(`the map key of ${what} depends on every bit of it and on no neighbouring byte`, () => {
    const keys = new Set([keyOf(new Uint8Array(length))])
    for (let bit = 0; bit < 8 * length; bit++) {
      const bytes = new Uint8Array(length).fill(1 << (bit & 7), bit >> 3, (bit >> 3) + 1)
      keys.add(keyOf(bytes))
      assert.equal(keyOf(Uint8Array.of(0xff, ...bytes, 0xff), 1), keyOf(bytes))
    }
    assert.equal(keys.size, 1 + 8 * length)
  })
