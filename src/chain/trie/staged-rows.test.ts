import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ACCOUNTS, branchKey, rootKey, storageOwner } from './rows.ts'
import { NO_ROWS, stagedRows } from './state-trie.ts'

test('staged rows keep every trie, path and depth apart, also beyond the paths that are numbers', () => {
  const owners = [ACCOUNTS, storageOwner(new Uint8Array(20)), storageOwner(new Uint8Array(20).fill(1, 19))]
  const keys = owners.flatMap((owner) => [rootKey(owner), branchKey(owner, new Uint8Array(32), 0)])
  for (let depth = 1; depth < 64; depth++)
    for (const first of [0x00, 0x10, 0xf0])
      for (const owner of owners) keys.push(branchKey(owner, new Uint8Array(32).fill(first, 0, 1), depth))
  const rowAt = (i: number): Uint8Array => Uint8Array.of(i >> 8, i & 255)
  const rows = stagedRows(NO_ROWS)
  for (const [i, key] of keys.entries()) rows.put(key, rowAt(i))
  for (const [i, key] of keys.entries()) assert.deepEqual(rows.get(key), rowAt(i))
})

test('a trie that is dropped right after a write has no rows, not even those of the base', () => {
  const rows = stagedRows({ get: () => Uint8Array.of(1) })
  const owner = storageOwner(new Uint8Array(20))
  rows.put(rootKey(owner), Uint8Array.of(2))
  rows.drop?.(owner)
  assert.equal(rows.get(rootKey(owner)), undefined)
  assert.deepEqual(rows.get(rootKey(ACCOUNTS)), Uint8Array.of(1))
})
