import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { bigintTo, concatBytes, trimZeros } from '#base/lib/bytes.ts'
import { ACCOUNTS, branchKey, rootKey, storageOwner } from './rows.ts'
import { accountRlp, NO_ROWS, slotLeaf, stagedRows } from './state-trie.ts'

test('stagedRows keeps tries, paths and depths distinct, including paths too long for numeric keys', () => {
  const owners = [ACCOUNTS, storageOwner(new Uint8Array(32)), storageOwner(new Uint8Array(32).fill(1, 31))]
  const keys = owners.flatMap((owner) => [rootKey(owner), branchKey(owner, new Uint8Array(32), 0)])
  for (let depth = 1; depth < 64; depth++)
    for (const first of [0x00, 0x10, 0xf0])
      for (const owner of owners) keys.push(branchKey(owner, new Uint8Array(32).fill(first, 0, 1), depth))
  const rowAt = (i: number): Uint8Array => Uint8Array.of(i >> 8, i & 255)
  const rows = stagedRows(NO_ROWS)
  for (const [i, key] of keys.entries()) rows.put(key, rowAt(i))
  for (const [i, key] of keys.entries()) assert.deepEqual(rows.get(key), rowAt(i))
})

test('stagedRows hides both staged and base rows of a dropped trie', () => {
  const rows = stagedRows({ get: () => Uint8Array.of(1) })
  const owner = storageOwner(new Uint8Array(32))
  rows.put(rootKey(owner), Uint8Array.of(2))
  rows.drop?.(owner)
  assert.equal(rows.get(rootKey(owner)), undefined)
  assert.deepEqual(rows.get(rootKey(ACCOUNTS)), Uint8Array.of(1))
})

test('staged writes and deletions shadow earlier layers and the base', () => {
  const base = { get: () => Uint8Array.of(1) }
  const kept = storageOwner(new Uint8Array(32))
  const dropped = storageOwner(new Uint8Array(32).fill(1))
  const keysOf = (owner: Uint8Array) =>
    [0, 1, 2, 3, 4].map((depth) => branchKey(owner, new Uint8Array(32), depth))
  const first = stagedRows(base)
  const second = stagedRows(base, first.tries)
  first.drop(dropped)
  for (const owner of [kept, dropped]) {
    const [, put, removed, replaced, removedLater] = keysOf(owner) as [Key, Key, Key, Key, Key]
    for (const key of [put, replaced, removedLater]) first.put(key, Uint8Array.of(2))
    first.remove(removed)
    second.put(replaced, Uint8Array.of(3))
    second.remove(removedLater)
  }
  const read = (rows: typeof first, owner: Uint8Array) => keysOf(owner).map((key) => rows.get(key)?.[0] ?? 0)
  assert.deepEqual(read(second, kept), [1, 2, 0, 3, 0])
  assert.deepEqual(read(second, dropped), [0, 2, 0, 3, 0])
  second.drop(kept)
  assert.deepEqual(read(second, kept), [0, 0, 0, 0, 0])
  assert.deepEqual(read(first, kept), [1, 2, 0, 2, 2])
})

type Key = Uint8Array

/** Big-endian, of any length, and often at the edges of RLP's short forms. */
const quantity = (bytes: number) =>
  fc
    .oneof(
      fc.constantFrom(0n, 1n, 127n, 128n, 255n, 256n),
      fc.integer({ min: 1, max: 8 * bytes }).chain((bits) => fc.bigInt(0n, (1n << BigInt(bits)) - 1n)),
    )
    .map((value) => bigintTo(value, bytes))

test('accountRlp and slotLeaf match the generic RLP encoder', async () => {
  await fc.assert(
    fc.property(quantity(8), quantity(32), quantity(32), quantity(32), (nonce, word, root, codeHash) => {
      const digits = trimZeros(word)
      const leaf = accountRlp(concatBytes(nonce, word, codeHash), root)
      assert.deepEqual(leaf, encodeRlp([trimZeros(nonce), digits, root, codeHash]))
      assert.deepEqual(
        slotLeaf(concatBytes(root, word), 32),
        digits.length === 0 ? undefined : encodeRlp(digits),
      )
    }),
    { numRuns: 1_000 },
  )
})
