/**
 * The node types of a partial trie, one of which only some nodes are known. A parent holds a *reference* to
 * each child: the child's hash, or its RLP if that is shorter. A child is *resolved*, that is decoded, only
 * when a key's path leads through it. A modified node has no reference until the root is computed, so each
 * node is hashed once per batch of changes.
 */
import { payloadFrom, payloadTo } from '#ethereum/chain/codec/rlp-scan.ts'
import { embed, extensionRlp, leafRlp } from '#ethereum/chain/trie/reference.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

/** An unresolved node: its hash, or its RLP if that is shorter than 32 bytes. */
export type NodeRef = Uint8Array
export type Node = Branch | Extension | Leaf
export type Child = Node | NodeRef

const HASH_BYTES = 32
const HASH_PREFIX = 0xa0
const EMPTY_ITEM = 0x80
/** The RLP of a branch without children. */
const NO_CHILDREN = Uint8Array.of(0xd1, ...new Uint8Array(17).fill(EMPTY_ITEM))
const BRANCH_HEAD_BYTES_MAX = 3
/** Maximum length of a branch's RLP: the list prefix, 16 children and the value, which is always empty. */
const BRANCH_BYTES_MAX = BRANCH_HEAD_BYTES_MAX + 16 * (1 + HASH_BYTES) + 1

export class Leaf {
  /** The whole hashed key. */
  readonly key: Uint8Array
  readonly value: Uint8Array
  readonly #depth: number
  #reference: NodeRef | undefined

  /** @param depth the number of nibbles above the leaf */
  constructor(key: Uint8Array, depth: number, value: Uint8Array, reference?: NodeRef) {
    this.key = key
    this.value = value
    this.#depth = depth
    this.#reference = reference
  }

  reference(): NodeRef {
    this.#reference ??= embed(leafRlp(this.key, this.#depth, this.value))
    return this.#reference
  }
}

export class Extension {
  /** One nibble per byte. */
  readonly path: Uint8Array
  readonly #reference: NodeRef | undefined
  #child: Child

  constructor(path: Uint8Array, child: Child, reference?: NodeRef) {
    this.path = path
    this.#child = child
    this.#reference = reference
  }

  get child(): Child {
    return this.#child
  }

  /** Replaces the child's reference with the decoded node. */
  setResolved(child: Node): void {
    this.#child = child
  }

  reference(): NodeRef {
    return this.#reference ?? embed(extensionRlp(this.path, referenceOf(this.#child)))
  }
}

export class Branch {
  readonly #rlp: Uint8Array
  /** Children whose bit is not set in `#decodedMask` are read from `#rlp`. */
  readonly #children: (Child | undefined)[] = []
  #decodedMask = 0
  #reference: NodeRef | undefined

  constructor(rlp: Uint8Array = NO_CHILDREN, reference?: NodeRef) {
    this.#rlp = rlp
    this.#reference = reference
  }

  child(nibble: number): Child | undefined {
    if (this.#decodedMask & (1 << nibble)) return this.#children[nibble]
    let at = payloadFrom(this.#rlp, 0)
    for (let i = 0; i < nibble; i++) at = payloadTo(this.#rlp, at)
    return childRefAt(this.#rlp, at)
  }

  /** Replaces a child's reference with the decoded node. */
  setResolved(nibble: number, child: Node): void {
    this.#children[nibble] = child
    this.#decodedMask |= 1 << nibble
  }

  change(nibble: number, child: Child | undefined): void {
    this.#children[nibble] = child
    this.#decodedMask |= 1 << nibble
    this.#reference = undefined
  }

  /**
   * Returns a bitmap of the nibbles at which both branches have the same unresolved child, or both have no
   * child.
   */
  sameChildren(other: Branch): number {
    const ours = this.#rlp
    const theirs = other.#rlp
    let same = 0
    let at = payloadFrom(ours, 0)
    let otherAt = payloadFrom(theirs, 0)

    for (let nibble = 0; nibble < 16; nibble++) {
      const end = payloadTo(ours, at)
      // Compare only up to the end of our item. An item begins with its length, so equal bytes mean equal
      // items.
      for (let i = otherAt; at < end && ours[at] === theirs[i]; i++) at++
      if (at === end) same |= 1 << nibble
      at = end
      otherAt = payloadTo(theirs, otherAt)
    }

    return same & ~(this.#decodedMask | other.#decodedMask)
  }

  /** Returns the nibble of the only child, or undefined unless there is exactly one. */
  onlyNibble(): number | undefined {
    let only: number | undefined
    for (let nibble = 0; nibble < 16; nibble++) {
      if (this.child(nibble) === undefined) continue
      if (only !== undefined) return undefined
      only = nibble
    }
    return only
  }

  reference(): NodeRef {
    if (this.#reference !== undefined) return this.#reference

    // Encode the branch again. Children that were never decoded are copied from the original RLP.
    const out = new Uint8Array(BRANCH_BYTES_MAX)
    let end = BRANCH_HEAD_BYTES_MAX
    let from = payloadFrom(this.#rlp, 0)
    for (let nibble = 0; nibble < 16; nibble++) {
      const to = payloadTo(this.#rlp, from)
      if (this.#decodedMask & (1 << nibble)) end = writeChild(out, end, this.#children[nibble])
      else for (let i = from; i < to; i++) out[end++] = this.#rlp[i] as number
      from = to
    }

    out[end++] = EMPTY_ITEM
    this.#reference = embed(out.subarray(writeHead(out, end - BRANCH_HEAD_BYTES_MAX), end))
    return this.#reference
  }
}

export function referenceOf(child: Child): NodeRef {
  return child instanceof Uint8Array ? child : child.reference()
}

/** Returns the root hash for a trie's top node, which is hashed even if its RLP is shorter than 32 bytes. */
export function rootOf(node: Child): Uint8Array {
  const reference = referenceOf(node)
  return reference.length === HASH_BYTES ? reference : keccak256(reference)
}

/**
 * Returns the reference to the child at offset `at` in its parent's RLP, or undefined if there is no child.
 */
export function childRefAt(rlp: Uint8Array, at: number): NodeRef | undefined {
  const prefix = rlp[at]
  if (prefix === EMPTY_ITEM) return undefined
  return rlp.subarray(prefix === HASH_PREFIX ? at + 1 : at, payloadTo(rlp, at))
}

function writeChild(out: Uint8Array, at: number, child: Child | undefined): number {
  if (child === undefined) {
    out[at] = EMPTY_ITEM
    return at + 1
  }

  const reference = referenceOf(child)
  if (reference.length === HASH_BYTES) out[at++] = HASH_PREFIX
  for (let i = 0; i < reference.length; i++) out[at++] = reference[i] as number
  return at
}

/** Writes the list prefix directly before the payload, and returns the offset at which it starts. */
function writeHead(out: Uint8Array, payloadBytes: number): number {
  if (payloadBytes < 56) {
    out[2] = 0xc0 + payloadBytes
    return 2
  }

  if (payloadBytes < 0x100) {
    out[1] = 0xf8
    out[2] = payloadBytes
    return 1
  }

  out[0] = 0xf9
  out[1] = payloadBytes >> 8
  out[2] = payloadBytes
  return 0
}
