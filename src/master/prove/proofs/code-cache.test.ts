import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createCodeCache } from './code-cache.ts'

test('CodeCache stores code by hash and evicts the least recently used', () => {
  const codes = [1, 2, 3, 4].map((n) => new Uint8Array(10).fill(n))
  const hashes = codes.map((code) => toHex(keccak256(code)))
  const kept = createCodeCache(30)
  kept.add(codes.slice(0, 3))
  assert.deepEqual(kept.getMany(hashes.slice(0, 1)), codes.slice(0, 1))
  kept.add(codes.slice(3))
  assert.deepEqual(hashes.map(kept.has), [true, false, true, true])
  kept.add(codes.slice(3))
  assert.deepEqual(hashes.map(kept.has), [true, false, true, true], 'a code counts once')
})
