/**
 * A streaming trie hasher, like geth's StackTrie (Yellow Paper appendix D). It keeps only the branches above
 * the latest leaf, so memory use does not depend on the size of the trie. `trie-root.ts` is the simpler,
 * slower equivalent.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert } from '#base/lib/assert.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { nibbleAt, sharedNibbles } from './nibbles.ts'
import { listPrefixBytesFor } from './reference.ts'
import { EMPTY_TRIE_ROOT } from './trie-root.ts'

export const KEY_NIBBLES = 64
/** Maximum length of a leaf's value, which exceeds that of any account. */
export const LEAF_BYTES_MAX = 128

const HASH_BYTES = 32
const BRANCH_ITEMS = 17
const LIST_PREFIX_BYTES = 3
const NODE_BYTES_MAX = LIST_PREFIX_BYTES + BRANCH_ITEMS * (1 + HASH_BYTES)
const ABOVE_ROOT = -1

/** The state of a `RootBuilder` that has only been given leaves, as JSON. */
export interface SavedRootBuilder {
  readonly open: readonly SavedNode[]
  readonly leaf?: readonly [key: Hex, value: Hex] | undefined
}
type SavedNode = readonly [depth: number, items: number, bytes: Hex]

/**
 * Computes the root of a trie from leaves and subtrees that are added in ascending order of their hashed
 * keys.
 */
export class RootBuilder {
  /** The unfinished branches above the last item, from the root down. */
  readonly #open: Node[] = []
  /** One reusable buffer for the branch at each depth. */
  readonly #byDepth: Node[] = []
  /** The buffer for leaves and extensions. */
  readonly #short = new Node(0)

  // The item that was added last. It is encoded only when the next one shows at which depth its node begins.
  #key: Uint8Array | undefined
  #nibbles = 0
  #content: Uint8Array = new Uint8Array(0)
  #isLeaf = false

  constructor({ open, leaf }: SavedRootBuilder = { open: [] }) {
    for (const saved of open) this.#open.push(Node.from(saved))
    if (leaf) this.leaf(fromHex(leaf[0]), fromHex(leaf[1]))
  }

  /** Returns the state from which a new builder can continue. The last item must be a leaf. */
  save(): SavedRootBuilder {
    assert(this.#key === undefined || this.#isLeaf, 'a builder is saved after a leaf')
    const leaf = this.#key && ([toHex(this.#key), toHex(this.#content)] as const)
    return { open: this.#open.map((node) => node.save()), leaf }
  }

  /** Adds a leaf. `key` (32 bytes) and `value` must stay unmodified until the next item is added. */
  leaf(key: Uint8Array, value: Uint8Array): void {
    assert(
      value.length > 0 && value.length <= LEAF_BYTES_MAX,
      'leaf value must have the size of an account or a slot',
    )
    this.subtree(key, KEY_NIBBLES, value)
    this.#isLeaf = true
  }

  /**
   * Adds the node at the first `nibbles` of `path` without its leaves.
   *
   * @param reference the hash of the node, or its RLP where that is shorter
   */
  subtree(path: Uint8Array, nibbles: number, reference: Uint8Array): void {
    const last = this.#key
    if (last !== undefined) {
      const fork = sharedNibbles(last, path, 0)
      assert(fork < Math.min(nibbles, this.#nibbles), 'trie items must not overlap')
      assert(nibbleAt(last, fork) < nibbleAt(path, fork), 'trie items must be added in ascending order')
      this.#finishBelow(last, fork)
    }

    this.#key = path
    this.#nibbles = nibbles
    this.#content = reference
    this.#isLeaf = false
  }

  /** Returns the 32-byte root hash and resets the builder. */
  root(): Uint8Array {
    if (this.#key === undefined) return fromHex(EMPTY_TRIE_ROOT)
    const top = this.#finishBelow(this.#key, ABOVE_ROOT)
    this.#key = undefined
    return top.length === HASH_BYTES ? top : keccak256(top)
  }

  /** Finishes all nodes on the path of `key` below the branch at depth `fork`. Returns the highest one's reference. */
  #finishBelow(key: Uint8Array, fork: number): Uint8Array {
    let content = this.#content
    let depth = this.#nibbles
    let isLeaf = this.#isLeaf

    for (;;) {
      // Open a branch at the depth where the next key diverges, unless there already is one.
      if (fork > (this.#open.at(-1)?.depth ?? ABOVE_ROOT)) {
        this.#byDepth[fork] ??= new Node(fork)
        this.#open.push(this.#byDepth[fork])
      }

      // Wrap the content in a leaf or extension for the nibbles between it and its parent.
      const parent = this.#open.at(-1)
      const from = (parent?.depth ?? ABOVE_ROOT) + 1
      if (isLeaf || from < depth) {
        this.#short.path(key, from, depth, isLeaf)
        if (isLeaf) this.#short.text(content)
        else this.#short.reference(content)
        content = this.#short.finish()
      }
      if (parent === undefined) return content

      // Add the result to the parent. Unless the next key also belongs there, finish the parent and continue
      // with it.
      parent.fillTo(nibbleAt(key, parent.depth))
      parent.reference(content)
      if (parent.depth === fork) return content
      this.#open.pop()
      parent.fillTo(BRANCH_ITEMS)
      content = parent.finish()
      depth = parent.depth
      isLeaf = false
    }
  }
}

/** Writes the RLP of one node after another into the same buffer. */
class Node {
  readonly depth: number
  readonly #bytes = new Uint8Array(NODE_BYTES_MAX)
  #end = LIST_PREFIX_BYTES
  #items = 0

  constructor(depth: number) {
    this.depth = depth
  }

  static from([depth, items, bytes]: SavedNode): Node {
    const node = new Node(depth)
    node.#item(fromHex(bytes))
    node.#items = items
    return node
  }

  save(): SavedNode {
    return [this.depth, this.#items, toHex(this.#bytes.subarray(LIST_PREFIX_BYTES, this.#end))]
  }

  /** Adds the nibbles of `key` between `from` and `to` in hex-prefix encoding (Yellow Paper appendix C). */
  path(key: Uint8Array, from: number, to: number, isLeaf: boolean): void {
    const odd = (to - from) & 1
    const length = 1 + ((to - from) >> 1)
    if (length > 1) this.#byte(0x80 + length)
    this.#byte((isLeaf ? 0x20 : 0) | (odd ? 0x10 | nibbleAt(key, from) : 0))
    for (let i = from + odd; i < to; i += 2) this.#byte((nibbleAt(key, i) << 4) | nibbleAt(key, i + 1))
  }

  /** Adds a byte string. */
  text(value: Uint8Array): void {
    if (value.length > 55) {
      this.#byte(0xb8)
      this.#byte(value.length)
    } else if (value.length > 1 || (value[0] as number) >= 0x80) this.#byte(0x80 + value.length)
    this.#item(value)
  }

  reference(reference: Uint8Array): void {
    if (reference.length === HASH_BYTES) this.#byte(0x80 + HASH_BYTES)
    this.#item(reference)
  }

  /** Adds empty items until the node has `items`. */
  fillTo(items: number): void {
    for (; this.#items < items; this.#items++) this.#byte(0x80)
  }

  /** Completes the node, resets the buffer and returns the node's reference. */
  finish(): Uint8Array {
    const bytes = this.#bytes
    const length = this.#end - LIST_PREFIX_BYTES

    // Write the list prefix directly before the payload. It takes the last one to three of the reserved bytes.
    const from = LIST_PREFIX_BYTES - listPrefixBytesFor(length)
    bytes[1] = length >> 8
    bytes[2] = length
    bytes[from] = length < 56 ? 0xc0 + length : 0xf9 - from

    const rlp = bytes.subarray(from, this.#end)
    this.#end = LIST_PREFIX_BYTES
    this.#items = 0
    return rlp.length < HASH_BYTES ? rlp.slice() : keccak256(rlp)
  }

  #byte(byte: number): void {
    this.#bytes[this.#end++] = byte
  }

  #item(bytes: Uint8Array): void {
    this.#bytes.set(bytes, this.#end)
    this.#end += bytes.length
    this.#items++
  }
}
