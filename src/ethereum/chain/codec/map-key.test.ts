import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { addressKey, textKey, wordKey } from './map-key.ts'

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

test('textKey keeps long texts apart in keys that V8 hashes by their content', () => {
  const keys = ['a', 'b', 'a'].map((last) => textKey(`${'0'.repeat(16_384)}${last}`))
  assert.ok(keys.every(({ length }) => length < 16_384))
  assert.deepEqual([keys[0] === keys[1], keys[0] === keys[2]], [false, true])
})
