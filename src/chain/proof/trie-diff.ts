/**
 * Finds the leaves in which two tries differ, given only their Merkle proofs. Like geth's trie healing, it
 * descends only where two references differ, so one leaf costs a proof per level, whatever the size of the tries.
 *
 * Nodes are looked up by hash, starting at the root. A wrong proof can therefore fail the search, but cannot
 * change its result.
 */
import { nibbleAt, setNibble } from '#chain/trie/nibbles.ts'
import { EMPTY_TRIE_ROOT } from '#chain/trie/trie-root.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { equalBytes, type Hex, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { decodeNode } from './decode-node.ts'
import { Branch, type Child, Extension, Leaf, type Node, referenceOf } from './trie-node.ts'

const HASH_BYTES = 32
/** Completes a path to a key. It is not zero, because snap/1 peers omit the proof of a range that starts there. */
const PADDING = 0x88

export interface ProvableTrie {
  readonly root: Uint8Array
  /** Returns at least the nodes on the path to a hashed key, in any order. */
  proof(key: Uint8Array): Promise<readonly Uint8Array[]> | readonly Uint8Array[]
}

export interface LeafDifference {
  readonly key: Uint8Array
  /** The leaf's value in each trie, or undefined if that trie lacks it. */
  readonly ours: Uint8Array | undefined
  readonly theirs: Uint8Array | undefined
}

/**
 * Yields every leaf that is not the same in both tries.
 *
 * @throws Fault chain/trie-proof if a proof lacks a node; chain/malformed; and whatever `proof` throws
 */
export async function* diffTries(ours: ProvableTrie, theirs: ProvableTrie): AsyncGenerator<LeafDifference> {
  const [resolveOurs, resolveTheirs] = [createResolver(ours), createResolver(theirs)]
  async function* compare(
    [left, right]: readonly (Child | undefined)[],
    path: Uint8Array,
    depth: number,
  ): AsyncGenerator<LeafDifference> {
    if (left && right ? equalBytes(referenceOf(left), referenceOf(right)) : left === right) return
    const a = left && (await resolveOurs(left, path, depth))
    const b = right && (await resolveTheirs(right, path, depth))
    if ((a === undefined || a instanceof Leaf) && (b === undefined || b instanceof Leaf)) {
      if (a && b && equalBytes(a.key, b.key)) return yield { key: a.key, ours: a.value, theirs: b.value }
      if (a) yield { key: a.key, ours: a.value, theirs: undefined }
      if (b) yield { key: b.key, ours: undefined, theirs: b.value }
      return
    }
    for (let nibble = 0; nibble < 16; nibble++) {
      const below = path.slice()
      setNibble(below, depth, nibble)
      yield* compare([a && childOf(a, depth, nibble), b && childOf(b, depth, nibble)], below, depth + 1)
    }
  }
  yield* compare([ours, theirs].map(topOf), new Uint8Array(HASH_BYTES).fill(PADDING), 0)
}

/**
 * Returns the proven value of a hashed key, or undefined if the trie has no such leaf.
 *
 * @throws the same Faults as {@link diffTries}
 */
export async function readLeaf(trie: ProvableTrie, key: Uint8Array): Promise<Uint8Array | undefined> {
  const resolve = createResolver(trie)
  for (let [child, depth] = [topOf(trie), 0]; child !== undefined; depth++) {
    const node = await resolve(child, key, depth)
    if (node instanceof Leaf) return equalBytes(node.key, key) ? node.value : undefined
    child = childOf(node, depth, nibbleAt(key, depth))
  }
  return undefined
}

function topOf({ root }: ProvableTrie): Child | undefined {
  return toHex(root) === EMPTY_TRIE_ROOT ? undefined : root
}

/** Creates a function that decodes the node at a path. It keeps the last proof, which may have the next node too. */
function createResolver({ proof }: ProvableTrie) {
  let nodes = new Map<Hex, Uint8Array>()
  return async (child: Child, path: Uint8Array, depth: number): Promise<Node> => {
    if (!(child instanceof Uint8Array)) return child
    if (child.length < HASH_BYTES) return decodeNode(child, child, path, depth)
    const hash = toHex(child)
    if (!nodes.has(hash)) nodes = new Map((await proof(path)).map((node) => [toHex(keccak256(node)), node]))
    const rlp = nodes.get(hash)
    if (rlp === undefined)
      throw new Fault('chain/trie-proof', `invalid proof: it lacks the trie node ${hash}`)
    return decodeNode(rlp, child, path, depth)
  }
}

/** Returns the subtree one nibble below a node, treating a leaf or an extension as a branch with one child. */
function childOf(node: Node, depth: number, nibble: number): Child | undefined {
  if (node instanceof Branch) return node.child(nibble)
  if (node instanceof Leaf)
    return nibbleAt(node.key, depth) === nibble ? new Leaf(node.key, depth + 1, node.value) : undefined
  if (node.path[0] !== nibble) return undefined
  return node.path.length === 1 ? node.child : new Extension(node.path.subarray(1), node.child)
}
