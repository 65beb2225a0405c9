/**
 * Verifies range proofs of the snap protocol (devp2p, caps/snap.md), which show that a list contains all
 * leaves of a trie between two keys.
 *
 * The proof holds the nodes on the paths to both ends, and they commit to everything outside the range. The
 * range is correct iff its leaves and the outside subtrees together reproduce the root. Proof nodes are never
 * used for anything inside the range.
 */
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes, rlpList } from '#ethereum/chain/codec/rlp-fields.ts'
import { nibbleAt, nibblesOf, setNibble } from '#ethereum/chain/trie/nibbles.ts'
import { KEY_NIBBLES, LEAF_BYTES_MAX, RootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import type { TrieEntry } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { compareBytes, equalBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

export interface RangeClaim {
  /**
   * The 32-byte key at which the range starts. The range ends at its last leaf, or is unbounded if it has
   * none.
   */
  readonly origin: Uint8Array
  readonly leaves: readonly TrieEntry[]
  /** Nodes in any order. Empty where the leaves are the whole trie. */
  readonly proof: readonly Uint8Array[]
}

/** A leaf or subtree that branches off the path of a key. */
interface Outside {
  readonly path: Uint8Array
  add(builder: RootBuilder): void
}

/** Flags in the first nibble of a hex prefix. */
const ODD = 0x10
const LEAF = 0x20

/**
 * Verifies a range of leaves against a trie root.
 *
 * @param builder an empty builder to reuse, for callers that verify many small tries
 * @returns whether the trie has more leaves after the range
 * @throws Fault chain/range-proof, chain/rlp, chain/malformed
 */
export function proveRange(
  root: Uint8Array,
  { origin, leaves, proof }: RangeClaim,
  builder = new RootBuilder(),
): boolean {
  checkOrder(origin, leaves)

  // Collect the leaves and subtrees that lie before (side -1) and behind (side 1) the range, in ascending order.
  const nodes = new Map(proof.map((node) => [toHex(keccak256(node)), node]))
  const outside = (key: Uint8Array | undefined, side: -1 | 1): Outside[] => {
    if (key === undefined || nodes.size === 0) return []
    return [...siblingsAlong(key, root, nodes)]
      .filter(({ path }) => side * compareBytes(path, key) > 0)
      .sort((a, b) => compareBytes(a.path, b.path))
  }
  const before = outside(origin, -1)
  const behind = outside(leaves.at(-1)?.key, 1)

  for (const item of before) item.add(builder)
  for (const { key, value } of leaves) builder.leaf(key, value)
  for (const item of behind) item.add(builder)

  if (!equalBytes(builder.root(), root)) throw unproven('root mismatch')
  return behind.length > 0
}

function checkOrder(origin: Uint8Array, leaves: readonly TrieEntry[]): void {
  let last: Uint8Array | undefined
  for (const { key, value } of leaves) {
    if (2 * key.length !== KEY_NIBBLES) throw unproven('key is not 32 bytes')
    if (value.length === 0 || value.length > LEAF_BYTES_MAX) throw unproven('leaf size is out of range')

    const isInOrder = last === undefined ? compareBytes(key, origin) >= 0 : compareBytes(key, last) > 0
    if (!isInOrder) throw unproven('keys are not in ascending order from the origin')
    last = key
  }
}

/** Yields every leaf and subtree that branches off the path from the root to `key`, on both sides. */
function* siblingsAlong(
  key: Uint8Array,
  root: Uint8Array,
  nodes: ReadonlyMap<Hex, Uint8Array>,
): Generator<Outside> {
  let next: RlpItem | undefined = root
  for (let depth = 0; next !== undefined && next.length > 0;) {
    const node: readonly RlpItem[] = resolve(next, nodes)

    // At a branch, yield all children except the one on the key's path.
    if (node.length !== 2) {
      const own = nibbleAt(key, depth)
      for (const [nibble, child] of node.slice(0, 16).entries())
        if (nibble !== own && child.length > 0) yield subtree(pathOf(key, depth, [nibble]), depth + 1, child)
      next = node[own]
      depth++
      continue
    }

    // The path ends at a leaf, or at an extension that the key does not follow.
    const prefix = rlpBytes(node[0], 'the path of a node')
    const flags = prefix[0] as number
    const nibbles = nibblesOf(prefix, flags & ODD ? 1 : 2)
    const path = pathOf(key, depth, nibbles)
    depth += nibbles.length
    next = node[1] as RlpItem
    if (flags & LEAF) return yield leaf(path, rlpBytes(next, 'a leaf'))
    if (!equalBytes(path, key)) return yield subtree(path, depth, next)
  }
}

function resolve(reference: RlpItem, nodes: ReadonlyMap<Hex, Uint8Array>): readonly RlpItem[] {
  if (!(reference instanceof Uint8Array)) return reference
  const node = nodes.get(toHex(reference))
  if (node === undefined) throw unproven('proof lacks a node')
  return rlpList(decodeRlp(node), 'a trie node')
}

/** Returns a copy of `key` in which `nibbles` replace those from `depth` on. */
function pathOf(key: Uint8Array, depth: number, nibbles: ArrayLike<number>): Uint8Array {
  const path = Uint8Array.from(key)
  for (let i = 0; i < nibbles.length; i++) setNibble(path, depth + i, nibbles[i] as number)
  return path
}

function leaf(path: Uint8Array, value: Uint8Array): Outside {
  return { path, add: (builder) => builder.leaf(path, value) }
}

function subtree(path: Uint8Array, nibbles: number, child: RlpItem): Outside {
  const reference = child instanceof Uint8Array ? child : encodeRlp(child)
  return { path, add: (builder) => builder.subtree(path, nibbles, reference) }
}

function unproven(reason: string): Fault {
  return new Fault('chain/range-proof', `invalid range proof: ${reason}`)
}
