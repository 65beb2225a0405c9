/**
 * Test helper: builds all nodes of a full trie as the Yellow Paper defines them (appendix D). It is the
 * reference implementation for the partial trie.
 */
import { encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { hexPrefix, nibblesOf } from '#ethereum/chain/trie/nibbles.ts'
import type { TrieEntry } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { compareBytes } from '#base/lib/bytes.ts'

export interface NodeAtPath {
  /** One nibble per byte, from the root. */
  readonly path: Uint8Array
  readonly rlp: Uint8Array
}

interface Leaf {
  readonly nibbles: Uint8Array
  readonly value: Uint8Array
}

/** Returns the nodes that are referenced by hash: the root and every node of 32 bytes or more. */
export function trieNodes(entries: readonly TrieEntry[]): NodeAtPath[] {
  const nodes: NodeAtPath[] = []
  const addNode = (path: Uint8Array, item: RlpItem): RlpItem => {
    const rlp = encodeRlp(item)
    if (rlp.length >= 32 || path.length === 0) nodes.push({ path, rlp })
    return rlp.length < 32 ? item : keccak256(rlp)
  }

  const build = ([first, ...others]: readonly Leaf[], depth: number): RlpItem => {
    if (first === undefined) return new Uint8Array(0)

    const { nibbles, value } = first
    const path = nibbles.subarray(0, depth)
    const last = others.at(-1)
    if (last === undefined) return addNode(path, [hexPrefix(nibbles.subarray(depth), true), value])

    const leaves = [first, ...others]
    let shared = depth
    while (nibbles[shared] === last.nibbles[shared]) shared++
    if (shared > depth)
      return addNode(path, [hexPrefix(nibbles.subarray(depth, shared), false), build(leaves, shared)])

    const children = Array.from({ length: 16 }, (_, nibble) =>
      build(
        leaves.filter((leaf) => leaf.nibbles[depth] === nibble),
        depth + 1,
      ),
    )
    return addNode(path, [...children, new Uint8Array(0)])
  }

  const leaves = entries.map(({ key, value }) => ({ nibbles: nibblesOf(key), value }))
  build(
    leaves.toSorted((a, b) => compareBytes(a.nibbles, b.nibbles)),
    0,
  )
  return nodes
}
