import assert from 'node:assert/strict'
import test from 'node:test'
import { compareBytes } from '#base/lib/bytes.ts'
import { partKey } from './parts.ts'

test('partKey keeps ascending beyond 65,536 parts and sorts before the next prefix', () => {
  const keys = [0, 65_535, 65_536, 65_537, 200_000].map((part) => partKey(Uint8Array.of(1), part))
  keys.forEach((key, i) => assert.ok(compareBytes(key, keys[i + 1] ?? Uint8Array.of(2)) < 0))
})
