import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { nibblesOf } from '#ethereum/chain/trie/nibbles.ts'
import { type TrieEntry, trieRoot } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, toHex } from '#base/lib/bytes.ts'
import { type LeafChange, MissingNode, PartialTrie } from './partial-trie.ts'
import { Preimages } from './preimages.ts'
import { trieNodes } from './testing/trie-nodes.ts'

type Leaves = ReadonlyMap<number, Uint8Array>

/** Hashes rarely share long prefixes. These keys do, so that there are extensions and nodes shorter than a hash. */
const closeKeyOf = (n: number): Uint8Array => {
  const key = new Uint8Array(32).fill(0x11)
  key.set(bigintTo(BigInt(n), 2), 30)
  if (n % 3 === 0) key[0] = n & 0xff
  if (n % 7 === 0) key[15] = n & 0xf0
  return key
}
const hashedKeyOf = (n: number): Uint8Array => keccak256(bigintTo(BigInt(n), 32))

const entriesOf = (leaves: Leaves, keyOf: (n: number) => Uint8Array): TrieEntry[] =>
  [...leaves].map(([n, value]) => ({ key: keyOf(n), value }))
const rootOf = (leaves: Leaves, keyOf: (n: number) => Uint8Array): Uint8Array =>
  trieRoot(entriesOf(leaves, keyOf))

/** Returns the nodes on the paths of the keys, plus any sibling that a deletion leaves as an only child. */
function witnessOf(
  before: Leaves,
  after: Leaves,
  touched: readonly number[],
  keyOf: (n: number) => Uint8Array,
) {
  const pathOf = (n: number): string => toHex(nibblesOf(keyOf(n)))
  const paths = touched.map(pathOf)
  const removed = [...before.keys()].filter((n) => !after.has(n)).map(pathOf)
  return trieNodes(entriesOf(before, keyOf)).flatMap(({ path, rlp }) => {
    const isOnPath = paths.some((one) => one.startsWith(toHex(path)))
    const parent = toHex(path.subarray(0, -1))
    const isNeighbour = path.length > 0 && removed.some((one) => one.startsWith(parent))
    return isOnPath || isNeighbour ? [rlp] : []
  })
}

const numbers = fc.integer({ min: 1, max: 600 })
const value = fc.uint8Array({ minLength: 1, maxLength: 40 })
const scene = fc.record({
  keyOf: fc.constantFrom(closeKeyOf, hashedKeyOf),
  before: fc.array(fc.tuple(numbers, value), { maxLength: 120 }).map((entries) => new Map(entries)),
  puts: fc.array(fc.tuple(numbers, value), { maxLength: 20 }),
  removals: fc.array(fc.nat(), { maxLength: 30 }),
  reads: fc.array(numbers, { maxLength: 10 }),
})

test('PartialTrie computes the root of the full trie from the touched paths alone', async () => {
  await fc.assert(
    fc.property(scene, ({ keyOf, before, puts, removals, reads }) => {
      const present = [...before.keys()]
      const removed = new Set(present.length === 0 ? [] : removals.map((at) => present[at % present.length]))
      const changes = new Map<number, Uint8Array | undefined>(puts)
      for (const n of removed) if (n !== undefined) changes.set(n, undefined)
      const after = new Map<number, Uint8Array>(before)
      for (const [n, changed] of changes) {
        if (changed === undefined) after.delete(n)
        else after.set(n, changed)
      }
      const nodes = witnessOf(before, after, [...changes.keys(), ...reads], keyOf)
      const trie = new PartialTrie(rootOf(before, keyOf), new Preimages(nodes))
      for (const n of reads) assert.deepEqual(trie.get(keyOf(n)), before.get(n))
      trie.change([...changes].map(([n, changed]): LeafChange => ({ key: keyOf(n), value: changed })))
      assert.equal(toHex(trie.root()), toHex(rootOf(after, keyOf)))
      assert.equal(trie.assumed.size, 0)
      for (const n of [...reads, ...changes.keys()]) assert.deepEqual(trie.get(keyOf(n)), after.get(n))
    }),
    { numRuns: 1_000 },
  )
})

test('PartialTrie throws MissingNode for an unknown path instead of reporting absence', () => {
  const leaves = new Map(Array.from({ length: 50 }, (_, n) => [n, Uint8Array.of(n + 1)]))
  const root = rootOf(leaves, hashedKeyOf)
  const trie = new PartialTrie(root, new Preimages(witnessOf(leaves, leaves, [7], hashedKeyOf)))
  assert.deepEqual(trie.get(hashedKeyOf(7)), Uint8Array.of(8))
  const unknown = [...leaves.keys()].filter((n) => {
    try {
      return trie.get(hashedKeyOf(n)) === undefined
    } catch (error) {
      assert.ok(error instanceof MissingNode)
      return true
    }
  })
  assert.ok(unknown.length > 40)
  assert.throws(
    () => new PartialTrie(root, new Preimages([])).get(hashedKeyOf(7)),
    new MissingNode(toHex(root)),
  )
})

test('PartialTrie assumes that an unknown sibling of a deleted leaf is a branch, and reports it', () => {
  const keyOf = (n: number): Uint8Array => fromHex(`0x${n.toString(16).padEnd(64, '0')}`)
  const valueOf = (n: number): Uint8Array => new Uint8Array(40).fill(n)
  for (const [neighbours, isRight] of [
    [[0x20, 0x21], true],
    [[0x20], false],
  ] as const) {
    const before = new Map([0x10, ...neighbours].map((n) => [n, valueOf(n)]))
    const after = new Map(neighbours.map((n) => [n, valueOf(n)]))
    const trie = new PartialTrie(
      rootOf(before, keyOf),
      new Preimages(witnessOf(before, before, [0x10], keyOf)),
    )
    trie.change([{ key: keyOf(0x10), value: undefined }])
    assert.equal(toHex(trie.root()) === toHex(rootOf(after, keyOf)), isRight)
    assert.equal(trie.assumed.size, 1)
  }
})
