import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { RootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import type { TrieEntry } from '#ethereum/chain/trie/trie-root.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { proveRange } from './range-proof.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { descend, type LeafDifference, neededHash, rootPair, type SubtreePair } from './trie-diff.ts'
import { type ServedTrie, serveTrie } from './testing/served-trie.ts'

const prng = createPrng('ranges')
const ZERO = new Uint8Array(32)
const tries = Array.from({ length: 100 }, () => randomTrie(prng))

/** Half of the keys differ from another in one bit, so there are extensions, and nodes shorter than a hash. */
function randomTrie(random: Prng): ServedTrie {
  const keys = [random.bytes(32)]
  for (let more = random.between(0, 40); more > 0; more--)
    keys.push(random.chance(0.5) ? random.bytes(32) : withBitFlip(random.pick(keys)))
  const leaves = keys.map((key) => ({ key, value: random.bytes(random.pick([1, 1, 2, 33, 55, 56, 110])) }))
  return serveTrie([...new Map(leaves.map((leaf) => [toHex(leaf.key), leaf])).values()])
}

function withBitFlip(bytes: Uint8Array): Uint8Array {
  const at = prng.between(0, bytes.length - 1)
  return bytes.with(at, (bytes[at] as number) ^ (1 << prng.between(0, 7)))
}

function anyRange(trie: ServedTrie) {
  const { key } = prng.pick(trie.leaves)
  return trie.range(prng.pick([ZERO, key, withBitFlip(key), prng.bytes(32)]), prng.between(1, 12))
}

test('RootBuilder computes the trie root from sorted leaves and can be reused', () => {
  const builder = new RootBuilder()
  for (const { root, leaves } of [...tries, serveTrie([])]) {
    for (const { key, value } of leaves) builder.leaf(key, value)
    assert.deepEqual(builder.root(), root)
  }
})

test('proveRange accepts a valid range and reports whether more leaves follow', () => {
  for (let i = 0; i < 2_000; i++) {
    const trie = prng.pick(tries)
    const range = anyRange(trie)
    const goesOn = range.leaves.length > 0 && range.leaves.at(-1) !== trie.leaves.at(-1)
    assert.equal(proveRange(trie.root, range), goesOn, `range ${i}`)
  }
})

test('proveRange accepts an empty proof only for the entire trie', () => {
  for (const { root, leaves } of tries) {
    assert.equal(proveRange(root, { origin: ZERO, leaves, proof: [] }), false)
    const part = { origin: ZERO, leaves: leaves.slice(0, -1), proof: [] }
    assert.throws(() => proveRange(root, part), { code: 'chain/range-proof' })
  }
})

const ALTERATIONS: Record<string, (leaves: TrieEntry[], at: number, leaf: TrieEntry) => TrieEntry[]> = {
  'another value': (leaves, at, leaf) => leaves.with(at, { ...leaf, value: withBitFlip(leaf.value) }),
  'another key': (leaves, at, leaf) => leaves.with(at, { ...leaf, key: withBitFlip(leaf.key) }),
  'a shorter key': (leaves, at, leaf) => leaves.with(at, { ...leaf, key: leaf.key.subarray(1) }),
  'an empty value': (leaves, at, leaf) => leaves.with(at, { ...leaf, value: new Uint8Array(0) }),
  'a leaf less': (leaves, at) => leaves.toSpliced(at, 1),
  'a leaf more': (leaves, at, leaf) => leaves.toSpliced(at + 1, 0, { ...leaf, key: withBitFlip(leaf.key) }),
  'a leaf twice': (leaves, at, leaf) => leaves.toSpliced(at, 0, leaf),
  'no beginning': (leaves, at) => leaves.slice(at + 1),
  'no leaves': () => [],
  'another order': (leaves) => leaves.toReversed(),
}

test('proveRange rejects 10,000 altered ranges, each with its best possible proof', () => {
  for (const [name, alter] of Object.entries(ALTERATIONS))
    for (let rejected = 0; rejected < 1_000;) {
      const trie = prng.pick(tries)
      const { origin, leaves: honest, proof } = anyRange(trie)
      if (honest.length === 0) continue
      const at = prng.between(0, honest.length - 1)
      const leaves = alter(honest, at, honest[at] as TrieEntry)
      // A range that merely ends earlier is still valid.
      if (isDeepStrictEqual(leaves, trie.range(origin, Math.max(1, leaves.length)).leaves)) continue
      const page = { origin, leaves, proof: [...proof, ...trie.proof(leaves.at(-1)?.key ?? origin)] }
      assert.throws(() => proveRange(trie.root, page), { code: 'chain/range-proof' }, name)
      rejected++
    }
})

test('proveRange rejects a proof with an altered node', () => {
  for (const trie of tries) {
    const range = anyRange(trie)
    const node = toHex(prng.pick(range.proof))
    const proof = range.proof.map((each) => (toHex(each) === node ? withBitFlip(each) : each))
    assert.throws(() => proveRange(trie.root, { ...range, proof }), /lacks a node/)
  }
})

function* diffTries(
  both: Record<'ours' | 'theirs', ServedTrie>,
  pair: SubtreePair | undefined,
): Generator<LeafDifference> {
  if (pair === undefined) return
  const nodeOf = (side: keyof typeof both) =>
    both[side]
      .proof(pair.path)
      .find((node) => toHex(keccak256(node)) === toHex(neededHash(pair[side]) ?? ZERO))
  for (const next of descend(pair, nodeOf('ours'), nodeOf('theirs')))
    yield* 'key' in next ? [next] : diffTries(both, next)
}

test('descend finds exactly the leaves that differ', () => {
  const valuesOf = ({ leaves }: ServedTrie) =>
    new Map(leaves.map(({ key, value }) => [toHex(key), toHex(value)]))
  for (const theirs of tries.slice(0, 30)) {
    const changed = theirs.leaves.flatMap((leaf) => {
      const others = [
        [],
        [{ ...leaf, value: withBitFlip(leaf.value) }],
        [leaf, { ...leaf, key: withBitFlip(leaf.key) }],
      ]
      return prng.chance(0.1) ? prng.pick(others) : [leaf]
    })
    const ours = serveTrie([...new Map(changed.map((leaf) => [toHex(leaf.key), leaf])).values()])
    const left = valuesOf(ours)
    const right = valuesOf(theirs)
    const expected = [...new Set([...left.keys(), ...right.keys()])].filter(
      (key) => left.get(key) !== right.get(key),
    )
    const found: unknown[] = []
    for (const leaf of diffTries({ ours, theirs }, rootPair(ours.root, theirs.root)))
      found.push([leaf.key, leaf.ours, leaf.theirs].map((bytes) => bytes && toHex(bytes)))
    assert.deepEqual(new Set(found), new Set(expected.map((key) => [key, left.get(key), right.get(key)])))
  }
})
