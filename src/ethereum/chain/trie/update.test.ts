import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { trieRoot } from './trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, compareBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { EMPTY_TRIE_ROOT } from './trie-root.ts'
import { leafValue, leavesFrom } from './leaves.ts'
import { prove } from './proof.ts'
import { readLeaf } from './testing/read-proof.ts'
import { decodeBranch } from './branch-row.ts'
import { hexPrefix, nibblesOf } from './nibbles.ts'
import { leafRlp, type Reference } from './reference.ts'
import { isRootKey, positionOf, storageOwner, type TrieRows } from './rows.ts'
import { BranchRows, type LeafChange, removeTrie, updateTrie } from './update.ts'

const owner = storageOwner(new Uint8Array(32))

/** Rows in a Map, and the previous reference at each position, as reported by the update. */
function mapRows() {
  const rows = new Map<string, Uint8Array>()
  let noticed = new Map<string, Reference | undefined>()
  let last: Uint8Array | undefined
  const trieRows: TrieRows = {
    get: (key) => rows.get(toHex(key)),
    put: (key, row) => void rows.set(toHex(key), row.slice()),
    remove: (key) => assert.ok(rows.delete(toHex(key)), 'a removed row existed'),
    changed(key, nibbles, before) {
      assert.ok(last === undefined || compareBytes(last, key) < 0, 'rows change by ascending keys, each once')
      last = key
      let next = 0
      for (let nibble = 0; nibble < 16; nibble++)
        if (nibbles & (1 << nibble)) noticed.set(toHex(positionOf(key, nibble)), before[next++])
      assert.equal(next, before.length)
      assert.notEqual(next, 0)
    },
  }
  return {
    rows,
    trieRows,
    takeNoticed(): Map<string, Reference | undefined> {
      const taken = noticed
      last = undefined
      noticed = new Map()
      return taken
    },
  }
}

const plainOf = (n: number): Uint8Array => bigintTo(BigInt(n), 32)
/**
 * Hashes rarely share long prefixes, so these keys are made to share them. Branches are then deep, and some
 * nodes are shorter than a hash.
 */
const closeKeyOf = (n: number): Uint8Array => {
  const key = new Uint8Array(32).fill(0x11)
  key.set(bigintTo(BigInt(n), 2), 30)
  if (n % 3 === 0) key[0] = n & 0xff
  return key
}

class ReferenceTrie {
  readonly map = mapRows()
  readonly branches = new BranchRows()
  readonly values = new Map<number, Uint8Array>()
  readonly #keyOf: (n: number) => Uint8Array
  constructor(keyOf: (n: number) => Uint8Array) {
    this.#keyOf = keyOf
  }
  /** Applies the changes to both tries and compares them. A value of 0 removes a leaf. */
  apply(batch: ReadonlyMap<number, number>): void {
    const changes: LeafChange[] = [...batch].map(([n, value]) => ({
      key: this.#keyOf(n),
      value: value === 0 ? undefined : Uint8Array.of(value),
    }))
    for (const [n, value] of batch) {
      if (value === 0) this.values.delete(n)
      else this.values.set(n, Uint8Array.of(value))
    }
    changes.sort((a, b) => compareBytes(a.key, b.key))
    this.map.takeNoticed()
    const root = updateTrie(owner, changes, { rows: this.map.trieRows, branches: this.branches })
    assert.equal(toHex(root), toHex(this.root()))
  }
  root(): Uint8Array {
    return trieRoot([...this.values].map(([n, value]) => ({ key: this.#keyOf(n), value })))
  }
}

const batches = fc.array(
  fc.dictionary(fc.integer({ min: 1, max: 60 }).map(String), fc.integer({ min: 0, max: 200 })),
  {
    maxLength: 8,
  },
)
const keyFunctions = fc.constantFrom((n: number) => keccak256(plainOf(n)), closeKeyOf)
const asMap = (batch: Record<string, number>): Map<number, number> =>
  new Map(Object.entries(batch).map(([n, value]) => [Number(n), value]))

test('updateTrie in batches yields the same root and rows as building from scratch', async () => {
  await fc.assert(
    fc.property(batches, keyFunctions, (all, keyOf) => {
      const twin = new ReferenceTrie(keyOf)
      for (const batch of all) twin.apply(asMap(batch))
      const fresh = new ReferenceTrie(keyOf)
      fresh.apply(new Map([...twin.values].map(([n, value]) => [n, value[0] as number])))
      const sorted = (rows: Map<string, Uint8Array>) =>
        [...rows].map(([key, row]) => `${key} ${toHex(row)}`).sort()
      assert.deepEqual(sorted(twin.map.rows), sorted(fresh.map.rows), 'the rows follow from the leaves alone')
    }),
  )
})

test('restoring the reported previous references undoes an update', async () => {
  await fc.assert(
    fc.property(batches, fc.boolean(), (all, removesLast) => {
      const twin = new ReferenceTrie((n) => keccak256(plainOf(n)))
      let before = new Map(twin.map.rows)
      for (const batch of all) {
        before = new Map(twin.map.rows)
        twin.apply(asMap(batch))
      }
      if (removesLast) {
        before = new Map(twin.map.rows)
        twin.map.takeNoticed()
        removeTrie(twin.map.trieRows, owner)
        assert.equal(twin.map.rows.size, 0)
      }
      const undone = refsOf(twin.map.rows, twin.map.takeNoticed())
      assert.deepEqual(undone, refsOf(before, new Map()))
    }),
  )
})

/** All references by position; `over` replaces references of the rows. */
function refsOf(
  rows: ReadonlyMap<string, Uint8Array>,
  over: ReadonlyMap<string, Reference | undefined>,
): Map<string, string> {
  const refs = new Map<string, string>()
  for (const [text, row] of rows) {
    const key = fromHex(text)
    const found = isRootKey(key) ? [row] : decodeBranch(row)
    found.forEach((reference, nibble) => {
      if (reference) refs.set(toHex(positionOf(key, nibble)), toHex(reference))
    })
  }
  for (const [position, before] of over) {
    if (before === undefined) refs.delete(position)
    else refs.set(position, toHex(before))
  }
  return new Map([...refs].sort(([a], [b]) => (a < b ? -1 : 1)))
}

test('prove returns a valid proof of a key or of its absence', async () => {
  await fc.assert(
    fc.property(batches, keyFunctions, fc.integer({ min: 1, max: 70 }), (all, keyOf, n) => {
      const twin = new ReferenceTrie(keyOf)
      for (const batch of all) twin.apply(asMap(batch))
      const proof = prove(twin.map.trieRows, owner, keyOf(n))
      const root = twin.root()
      if (toHex(root) === EMPTY_TRIE_ROOT) return assert.equal(proof.length, 0)
      assert.deepEqual(readLeaf(root, keyOf(n), proof), twin.values.get(n))
      assert.ok(
        proof.slice(1).every((node) => node.length >= 32),
        'shorter nodes are embedded in their parents',
      )
    }),
  )
})

test('leavesFrom yields the leaves at and after any key, in order', async () => {
  await fc.assert(
    fc.property(batches, keyFunctions, fc.integer({ min: 1, max: 70 }), (all, keyOf, n) => {
      const twin = new ReferenceTrie(keyOf)
      for (const batch of all) twin.apply(asMap(batch))
      const expected = [...twin.values]
        .map(([m, value]) => ({ key: keyOf(m), value }))
        .filter(({ key }) => compareBytes(key, keyOf(n)) >= 0)
        .sort((a, b) => compareBytes(a.key, b.key))
      assert.deepEqual([...leavesFrom(twin.map.trieRows, owner, keyOf(n))], expected)
      assert.deepEqual(leafValue(twin.map.trieRows, owner, keyOf(n)), twin.values.get(n))
    }),
  )
})

test('leafRlp matches the generic RLP encoder for any path and value length', async () => {
  await fc.assert(
    fc.property(
      fc.uint8Array({ minLength: 32, maxLength: 32 }),
      fc.integer({ min: 0, max: 63 }),
      fc.uint8Array({ minLength: 1, maxLength: 260 }),
      (key, depth, value) => {
        const slow = encodeRlp([hexPrefix(nibblesOf(key, depth), true), value])
        assert.equal(toHex(leafRlp(key, depth, value)), toHex(slow))
      },
    ),
    { numRuns: 500 },
  )
})
