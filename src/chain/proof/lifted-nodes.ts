/**
 * If a branch has one child left after a removal, that child takes the branch's place with a longer path. The
 * old trie refers to the child by its old hash, and no proof from before the change contains the child. But
 * the proof of the removed key *after* the change ends with the child. Its path, cut at the right place,
 * gives the old node again.
 */
import { decodeRlp, encodeRlp } from '#chain/codec/rlp.ts'
import { hexPrefix, nibblesOf } from '#chain/trie/nibbles.ts'

/** Flags in the first nibble of a hex prefix. */
const ODD = 1
const LEAF = 2

/**
 * The possible forms of a node before it moved up: one for each length of its path. The right one is found by
 * its hash. A former branch is not among them, because its content is never needed.
 * @throws Fault chain/rlp
 */
export function formerNodes(rlp: Uint8Array): Uint8Array[] {
  const node = decodeRlp(rlp)
  if (node instanceof Uint8Array || node.length !== 2) return []
  const [prefix, rest] = node
  if (!(prefix instanceof Uint8Array) || prefix.length === 0 || rest === undefined) return []
  const flags = (prefix[0] as number) >> 4
  const isLeaf = (flags & LEAF) !== 0
  const path = nibblesOf(prefix, flags & ODD ? 1 : 2)
  const cuts = isLeaf ? path.length : path.length - 1
  return Array.from({ length: cuts }, (_, i) => encodeRlp([hexPrefix(path.subarray(i + 1), isLeaf), rest]))
}
