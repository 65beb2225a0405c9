/** Decodes a node of a partial trie from its RLP. */
import { payloadFrom, payloadTo } from '#ethereum/chain/codec/rlp-scan.ts'
import { nibblesOf, setNibble } from '#ethereum/chain/trie/nibbles.ts'
import { Fault } from '#base/lib/fault.ts'
import { Branch, type NodeRef, childRefAt, Extension, Leaf, type Node } from './trie-node.ts'

const KEY_NIBBLES = 64
const BRANCH_ITEMS = 17
/** Flags in the first nibble of a hex prefix. */
const ODD = 1
const LEAF = 2

/**
 * Decodes a branch, extension or leaf. Its children stay unresolved.
 *
 * @param key any key whose path leads through the node
 * @param depth the number of nibbles above the node
 * @throws Fault chain/malformed
 */
export function decodeNode(rlp: Uint8Array, reference: NodeRef, key: Uint8Array, depth: number): Node {
  const pathAt = payloadFrom(rlp, 0)
  const valueAt = payloadTo(rlp, pathAt)

  // A node with more than two items is a branch.
  if (payloadTo(rlp, valueAt) !== rlp.length) {
    if (itemsOf(rlp) !== BRANCH_ITEMS) throw malformed('has neither 2 nor 17 items')
    if (depth >= KEY_NIBBLES) throw malformed('is a branch below the end of a key')
    return new Branch(rlp, reference)
  }

  const prefix = rlp.subarray(payloadFrom(rlp, pathAt), valueAt)
  if (prefix.length === 0) throw malformed('has no path')
  const flags = (prefix[0] as number) >> 4
  const path = nibblesOf(prefix, flags & ODD ? 1 : 2)
  const isLeaf = (flags & LEAF) !== 0

  // A leaf's path must complete the key. An extension's path must be non-empty and leave room for a branch.
  const end = depth + path.length
  const isValidPath = isLeaf ? end === KEY_NIBBLES : path.length > 0 && end < KEY_NIBBLES
  if (!isValidPath) throw malformed('has an invalid path length')

  if (isLeaf)
    return new Leaf(keyOf(key, depth, path), depth, rlp.subarray(payloadFrom(rlp, valueAt)), reference)
  const child = childRefAt(rlp, valueAt)
  if (child === undefined) throw malformed('is an extension without a child')
  return new Extension(path, child, reference)
}

/** Counts the items of a node. Returns 0 if they do not end with the node, or if there are far too many. */
function itemsOf(rlp: Uint8Array): number {
  let items = 0
  let at = payloadFrom(rlp, 0)
  for (; at < rlp.length && items <= BRANCH_ITEMS; items++) at = payloadTo(rlp, at)
  return at === rlp.length ? items : 0
}

/** Returns a key that consists of the first `depth` nibbles of `key`, followed by `path`. */
function keyOf(key: Uint8Array, depth: number, path: Uint8Array): Uint8Array {
  const whole = key.slice()
  for (let i = 0; i < path.length; i++) setNibble(whole, depth + i, path[i] as number)
  return whole
}

/**
 * Builds the fault for a malformed node. A state root commits to the node's hash, so the chain itself is
 * broken.
 */
function malformed(reason: string): Fault {
  return new Fault('chain/malformed', `trie node ${reason}`)
}
