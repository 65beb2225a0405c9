/**
 * A Merkle-Patricia trie (Yellow Paper appendix D) of which only some nodes are known, such as those in a
 * witness. Reads and updates resolve nodes from the root down. If a required node was not supplied, they
 * throw {@link MissingNode}, because an unknown leaf must never be treated as absent.
 */
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { nibbleAt, nibblesOf, setNibble, sharedNibbles } from '#ethereum/chain/trie/nibbles.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { concatBytes, equalBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { decodeNode } from './decode-node.ts'
import type { Preimages } from './preimages.ts'
import { Branch, type Child, type NodeRef, Extension, Leaf, type Node, rootOf } from './trie-node.ts'

const HASH_BYTES = 32
const EMPTY_ROOT = fromHex(EMPTY_TRIE_ROOT)

/** Reports that a trie operation needs a node that was not supplied. */
export class MissingNode extends Error {
  readonly hash: Hex

  constructor(hash: Hex) {
    super(`trie node ${hash} was not supplied`)
    this.hash = hash
  }
}

export interface LeafChange {
  /** The hashed key, 32 bytes. The caller must not modify it afterwards. */
  readonly key: Uint8Array
  /** Undefined removes the leaf. */
  readonly value: Uint8Array | undefined
}

/** A trie that looks up its nodes by hash in `nodes`, and throws {@link MissingNode} where one is lacking. */
export class PartialTrie {
  readonly #nodes: Preimages
  #root: Child | undefined
  /** See {@link assumed}. */
  readonly #assumed = new Map<string, Hex>()

  constructor(root: Uint8Array, nodes: Preimages) {
    this.#nodes = nodes
    this.#root = equalBytes(root, EMPTY_ROOT) ? undefined : root
  }

  /**
   * Returns the value under a hashed key, or undefined if it is absent.
   *
   * @throws MissingNode
   */
  get(key: Uint8Array): Uint8Array | undefined {
    let depth = 0
    let node = this.#resolveRoot(key)
    for (;;) {
      if (node === undefined) return undefined
      if (node instanceof Leaf) return equalBytes(node.key, key) ? node.value : undefined

      if (node instanceof Branch) {
        node = this.#resolveChild(node, key, depth)
        depth++
      } else {
        if (followed(node.path, key, depth) < node.path.length) return undefined
        depth += node.path.length
        node = this.#resolveExtension(node, key, depth)
      }
    }
  }

  /**
   * Yields all hashed keys, which requires every node of the trie.
   *
   * @throws MissingNode
   */
  *keys(): Generator<Uint8Array> {
    const path = new Uint8Array(HASH_BYTES)
    yield* this.#keysBelow(this.#resolveRoot(path), path, 0)
  }

  *#keysBelow(node: Node | undefined, path: Uint8Array, depth: number): Generator<Uint8Array> {
    if (node instanceof Leaf) yield node.key
    else if (node instanceof Extension) {
      node.path.forEach((nibble, i) => setNibble(path, depth + i, nibble))
      const at = depth + node.path.length
      yield* this.#keysBelow(this.#resolveExtension(node, path, at), path, at)
    } else if (node instanceof Branch) {
      for (let nibble = 0; nibble < 16; nibble++) {
        setNibble(path, depth, nibble)
        yield* this.#keysBelow(this.#resolveChild(node, path, depth), path, depth + 1)
      }
    }
  }

  /**
   * Applies the changes, deletions last. A branch that has gained a child by then does not collapse, so fewer
   * nodes are required.
   *
   * @throws MissingNode, which leaves the trie partly updated
   */
  change(changes: readonly LeafChange[]): void {
    for (const { key, value } of changes)
      if (value !== undefined) this.#root = this.#put(this.#resolveRoot(key), key, 0, value)
    for (const { key, value } of changes)
      if (value === undefined) this.#root = this.#remove(this.#resolveRoot(key), key, 0)
  }

  /** Computes the 32-byte root hash. */
  root(): Uint8Array {
    return this.#root === undefined ? EMPTY_ROOT : rootOf(this.#root)
  }

  /**
   * The hashes of unknown nodes that were assumed to be branches, by the `wordKey` of the key whose deletion
   * needed them. When a deletion leaves a branch with one child, that child takes its place, in a way that
   * depends on the child's type. If the child was not supplied and is not really a branch, the root is wrong.
   */
  get assumed(): ReadonlyMap<string, Hex> {
    return this.#assumed
  }

  /** Writes a value below `node`, which is at `depth`, and returns the node that replaces it. */
  #put(node: Node | undefined, key: Uint8Array, depth: number, value: Uint8Array): Node {
    if (node === undefined) return new Leaf(key, depth, value)
    if (node instanceof Branch) {
      const child = this.#resolveChild(node, key, depth)
      node.change(nibbleAt(key, depth), this.#put(child, key, depth + 1, value))
      return node
    }

    if (node instanceof Leaf) {
      if (equalBytes(node.key, key)) return new Leaf(key, depth, value)
      // Split at the first nibble in which the two keys differ.
      const at = sharedNibbles(node.key, key, depth)
      const branch = new Branch()
      branch.change(nibbleAt(node.key, at), new Leaf(node.key, at + 1, node.value))
      branch.change(nibbleAt(key, at), new Leaf(key, at + 1, value))
      return extended(nibblesOf(key, depth, at), branch)
    }

    // The node is an extension. Descend if the key follows its whole path, and otherwise split it.
    const { path } = node
    const shared = followed(path, key, depth)
    const at = depth + shared
    if (shared === path.length)
      return new Extension(path, this.#put(this.#resolveExtension(node, key, at), key, at, value))

    const branch = new Branch()
    branch.change(path[shared] as number, extended(path.subarray(shared + 1), node.child))
    branch.change(nibbleAt(key, at), new Leaf(key, at + 1, value))
    return extended(path.subarray(0, shared), branch)
  }

  /** Removes a key below `node`, and returns the node that replaces it, or undefined if nothing is left. */
  #remove(node: Node | undefined, key: Uint8Array, depth: number): Node | undefined {
    if (node === undefined) return undefined
    if (node instanceof Leaf) return equalBytes(node.key, key) ? undefined : node

    if (node instanceof Branch) {
      const was = this.#resolveChild(node, key, depth)
      const child = this.#remove(was, key, depth + 1)
      node.change(nibbleAt(key, depth), child)

      const only = child === undefined ? node.onlyNibble() : undefined
      if (only === undefined) return node
      return this.#collapse(Uint8Array.of(only), node.child(only) as Child, key, depth)
    }

    const { path } = node
    if (followed(path, key, depth) < path.length) return node
    const at = depth + path.length
    const child = this.#remove(this.#resolveExtension(node, key, at), key, at)
    return child && this.#collapse(path, child, key, depth)
  }

  /** Returns the node that replaces a branch or extension at `depth` with only `child` below it. */
  #collapse(path: Uint8Array, child: Child, key: Uint8Array, depth: number): Node {
    const node = this.#resolveSibling(path, child, key, depth)
    if (node instanceof Leaf) return new Leaf(node.key, depth, node.value)
    if (node instanceof Extension) return new Extension(concatBytes(path, node.path), node.child)
    return new Extension(path, node)
  }

  /**
   * Resolves the remaining child of a collapsing branch. Some witnesses omit that child if it is itself a
   * branch, because its content is not needed. An unknown node is therefore assumed to be a branch.
   */
  #resolveSibling(path: Uint8Array, child: Child, key: Uint8Array, depth: number): Child {
    if (!(child instanceof Uint8Array)) return child
    if (child.length === HASH_BYTES && this.#nodes.get(child) === undefined) {
      this.#assumed.set(wordKey(key), toHex(child))
      return child
    }

    const whole = key.slice()
    path.forEach((nibble, i) => setNibble(whole, depth + i, nibble))
    return this.#resolve(child, whole, depth + path.length)
  }

  #resolveRoot(key: Uint8Array): Node | undefined {
    if (this.#root instanceof Uint8Array) this.#root = this.#resolve(this.#root, key, 0)
    return this.#root
  }

  #resolveChild(branch: Branch, key: Uint8Array, depth: number): Node | undefined {
    const nibble = nibbleAt(key, depth)
    const child = branch.child(nibble)
    if (!(child instanceof Uint8Array)) return child
    const node = this.#resolve(child, key, depth + 1)
    branch.setResolved(nibble, node)
    return node
  }

  #resolveExtension(extension: Extension, key: Uint8Array, depth: number): Node {
    const { child } = extension
    if (!(child instanceof Uint8Array)) return child
    const node = this.#resolve(child, key, depth)
    extension.setResolved(node)
    return node
  }

  #resolve(ref: NodeRef, key: Uint8Array, depth: number): Node {
    const rlp = ref.length === HASH_BYTES ? this.#nodes.get(ref) : ref
    if (rlp === undefined) throw new MissingNode(toHex(ref))
    return decodeNode(rlp, ref, key, depth)
  }
}

/** Returns how many leading nibbles of `path` equal those of the key from `depth` on. */
function followed(path: Uint8Array, key: Uint8Array, depth: number): number {
  let i = 0
  while (i < path.length && path[i] === nibbleAt(key, depth + i)) i++
  return i
}

/** Puts an extension with `path` above a child, unless the path is empty. */
function extended<T extends Child>(path: Uint8Array, child: T): T | Extension {
  return path.length === 0 ? child : new Extension(path, child)
}
