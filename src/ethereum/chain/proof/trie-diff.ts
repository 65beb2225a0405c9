/**
 * Finds the leaves in which two tries differ. Like geth's trie healing, it descends only where two references
 * differ, so it needs only the nodes on the paths to those leaves, whatever the size of the tries.
 *
 * `descend` is one step of that search, and the caller chooses the order of the steps. Nodes are looked up by hash,
 * starting at the root. A wrong node can therefore fail the search, but cannot change its result.
 */
import { nibbleAt, setNibble } from '#ethereum/chain/trie/nibbles.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { decodeNode } from './decode-node.ts'
import { Branch, type Child, Extension, Leaf, type Node, referenceOf } from './trie-node.ts'

const HASH_BYTES = 32
/**
 * The byte that pads a path to a full key. It is not zero, because snap/1 peers omit the proof of a range
 * that starts at the zero key.
 */
const PADDING = 0x88

/** Two subtrees that differ, at the same path of two tries. One of them may be empty. */
export interface SubtreePair {
  /** A 32-byte key whose first `depth` nibbles are the path. */
  readonly path: Uint8Array
  readonly depth: number
  readonly ours: Child | undefined
  readonly theirs: Child | undefined
}

export interface LeafDifference {
  readonly key: Uint8Array
  /** The leaf's value in each trie, or undefined if that trie lacks it. */
  readonly ours: Uint8Array | undefined
  readonly theirs: Uint8Array | undefined
}

/** Returns the pair with which the comparison of two tries starts, or undefined if their roots are equal. */
export function rootPair(ours: Uint8Array, theirs: Uint8Array): SubtreePair | undefined {
  if (equalBytes(ours, theirs)) return undefined
  return {
    path: new Uint8Array(HASH_BYTES).fill(PADDING),
    depth: 0,
    ours: topOf(ours),
    theirs: topOf(theirs),
  }
}

/** Returns the hash of the node that `descend` needs for one side of a pair, or undefined if it needs none. */
export function neededHash(subtree: Child | undefined): Uint8Array | undefined {
  return subtree instanceof Uint8Array && subtree.length === HASH_BYTES ? subtree : undefined
}

/**
 * Compares the top nodes of a pair, and returns either the leaves that differ or the pairs one nibble below.
 *
 * A leaf or an extension counts as a branch with one child, whose hash is computed for the next depth. If an
 * insertion has only moved such a node down in the other trie, the hashes are then equal, so the moved node
 * never has to be fetched.
 *
 * @param ourNode the RLP of the node with the `neededHash` of that side, which the caller has verified
 * @throws Fault chain/malformed
 */
export function descend(
  { path, depth, ours, theirs }: SubtreePair,
  ourNode: Uint8Array | undefined,
  theirNode: Uint8Array | undefined,
): (SubtreePair | LeafDifference)[] {
  const ourTop = ours && nodeOf(ours, ourNode, { path, depth })
  const theirTop = theirs && nodeOf(theirs, theirNode, { path, depth })
  if (isLeafOrEmpty(ourTop) && isLeafOrEmpty(theirTop)) return leafDifferences(ourTop, theirTop)

  // At least one side is a branch or an extension, so compare the children at each nibble. Two branches can
  // report their equal children at once, with one bit for each nibble.
  const pairs: SubtreePair[] = []
  const equalBits = ourTop instanceof Branch && theirTop instanceof Branch ? ourTop.sameChildren(theirTop) : 0
  for (let nibble = 0; nibble < 16; nibble++) {
    if (equalBits & (1 << nibble)) continue

    const left = ourTop && childOf(ourTop, depth, nibble)
    const right = theirTop && childOf(theirTop, depth, nibble)
    const isEqual = left && right ? equalBytes(referenceOf(left), referenceOf(right)) : left === right
    if (isEqual) continue

    const below = path.slice()
    setNibble(below, depth, nibble)
    pairs.push({ path: below, depth: depth + 1, ours: left, theirs: right })
  }
  return pairs
}

function isLeafOrEmpty(node: Node | undefined): node is Leaf | undefined {
  return node === undefined || node instanceof Leaf
}

/** Lists the differences between two unequal leaves: one if they have the same key, and otherwise one for each. */
function leafDifferences(ours: Leaf | undefined, theirs: Leaf | undefined): LeafDifference[] {
  if (ours && theirs && equalBytes(ours.key, theirs.key))
    return [{ key: ours.key, ours: ours.value, theirs: theirs.value }]

  const differences: LeafDifference[] = []
  if (ours) differences.push({ key: ours.key, ours: ours.value, theirs: undefined })
  if (theirs) differences.push({ key: theirs.key, ours: undefined, theirs: theirs.value })
  return differences
}

function topOf(root: Uint8Array): Child | undefined {
  return toHex(root) === EMPTY_TRIE_ROOT ? undefined : root
}

/** Decodes a subtree's top node. A reference that is shorter than a hash is the node itself. */
function nodeOf(
  subtree: Child,
  rlp: Uint8Array | undefined,
  { path, depth }: Pick<SubtreePair, 'path' | 'depth'>,
): Node {
  return subtree instanceof Uint8Array ? decodeNode(rlp ?? subtree, subtree, path, depth) : subtree
}

/** Returns the subtree one nibble below a node, treating a leaf or an extension as a branch with one child. */
function childOf(node: Node, depth: number, nibble: number): Child | undefined {
  if (node instanceof Branch) return node.child(nibble)
  if (node instanceof Leaf)
    return nibbleAt(node.key, depth) === nibble ? new Leaf(node.key, depth + 1, node.value) : undefined
  if (node.path[0] !== nibble) return undefined
  return node.path.length === 1 ? node.child : new Extension(node.path.subarray(1), node.child)
}
