/**
 * Reconstructs the trie node that a deletion needs but that no pre-state proof contains.
 *
 * When a deletion leaves a branch with one child, the branch collapses and the child replaces it with a
 * longer path. The old trie refers to that child only by its old hash. However, the post-state proof of the
 * deleted key ends with the child, and trimming its path yields the old node.
 */
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { hexPrefix, nibblesOf } from '#ethereum/chain/trie/nibbles.ts'

/** Flags in the first nibble of a hex prefix. */
const ODD = 1
const LEAF = 2

/**
 * Returns the RLP of every form that a node could have had before its parent collapsed, one per path length.
 * The caller finds the right one by hash. A branch is not among them, because its content is never needed.
 *
 * @throws Fault chain/rlp
 */
export function nodesBeforeCollapse(rlp: Uint8Array): Uint8Array[] {
  const node = decodeRlp(rlp)
  if (node instanceof Uint8Array || node.length !== 2) return []
  const [prefix, rest] = node
  if (!(prefix instanceof Uint8Array) || prefix.length === 0 || rest === undefined) return []

  const flags = (prefix[0] as number) >> 4
  const isLeaf = (flags & LEAF) !== 0
  const path = nibblesOf(prefix, flags & ODD ? 1 : 2)

  // Cut off one or more leading nibbles. A leaf's path may become empty, but an extension's may not.
  const cuts = isLeaf ? path.length : path.length - 1
  return Array.from({ length: cuts }, (_, i) => encodeRlp([hexPrefix(path.subarray(i + 1), isLeaf), rest]))
}
