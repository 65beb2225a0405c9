/** Test helper: a full trie that serves ranges with proofs, like a snap/1 peer. */
import { nibbleAt } from '#ethereum/chain/trie/nibbles.ts'
import { type TrieEntry, trieRoot } from '#ethereum/chain/trie/trie-root.ts'
import { compareBytes, equalBytes } from '#base/lib/bytes.ts'
import { type NodeAtPath, trieNodes } from './trie-nodes.ts'

export interface ServedTrie {
  readonly root: Uint8Array
  /** The leaves in ascending order of their keys. */
  readonly leaves: readonly TrieEntry[]
  /** Returns the nodes on the paths to these keys. */
  proof(...keys: readonly Uint8Array[]): Uint8Array[]
  /** Returns the node at a path of one nibble per byte, unless it is embedded in its parent. */
  nodeAt(path: Uint8Array): Uint8Array | undefined
  range(origin: Uint8Array, count: number): { origin: Uint8Array; leaves: TrieEntry[]; proof: Uint8Array[] }
}

/** Builds a trie from the entries that can serve ranges and proofs. */
export function serveTrie(entries: readonly TrieEntry[]): ServedTrie {
  const all = entries.toSorted((a, b) => compareBytes(a.key, b.key))

  let nodes: readonly NodeAtPath[] | undefined
  const allNodes = (): readonly NodeAtPath[] => {
    nodes ??= trieNodes(all)
    return nodes
  }
  const proof: ServedTrie['proof'] = (...keys) =>
    allNodes()
      .filter(({ path }) => keys.some((key) => path.every((nibble, i) => nibbleAt(key, i) === nibble)))
      .map(({ rlp }) => rlp)

  return {
    proof,
    nodeAt: (path) => allNodes().find((node) => equalBytes(node.path, path))?.rlp,
    leaves: all,
    root: trieRoot(all),
    range(origin, count) {
      const leaves = all.filter(({ key }) => compareBytes(key, origin) >= 0).slice(0, count)
      return { origin, leaves, proof: proof(origin, leaves.at(-1)?.key ?? origin) }
    },
  }
}
