/**
 * The format in which a branch node of a trie is stored as a database row. For each child, the row holds a
 * *reference* (`reference.ts`), which has two parts. The *embedding* is the child as the branch's RLP
 * contains it: its hash, or its own RLP if that is shorter. The *rest* is what the hash does not reveal: a
 * leaf's key and value, or the nibbles of the extension that leads to the next branch. A reference starts
 * with two bytes: the embedding's length, whose top bit is the kind of child, and the length of the rest.
 *
 * With sizes in bytes, a row is `RLP length 2 ‖ bitmap of leaf children 2 ‖ RLP ‖ for each present child:
 * length 1, rest`.
 *
 * The row contains the RLP exactly as it is hashed. In the common case, a changed child keeps its length, so
 * the update overwrites 32 bytes and leaves the other children untouched.
 */
import { assertStored } from '#base/lib/assert.ts'
import { shortLived } from '#base/lib/bytes.ts'
import {
  type Branch,
  branchRlp,
  emptyBranch,
  isLeaf,
  listPrefixBytesFor,
  type Reference,
  referenceIn,
} from './reference.ts'

const HEAD_BYTES = 4
const HASH_BYTES = 32
/**
 * The largest row has 4 bytes of header, 3 + 16 × 33 + 1 of RLP, and 16 rests of 144 bytes. Such a rest is a
 * leaf with the largest account: 1 for the length, 32 for the key, 1 for a flag and 110 for the value.
 */
const ROW_BYTES_MAX = 2_840
/**
 * RLP prefixes: an empty string, a string of 32 bytes, a list shorter than 56 bytes, and lists with one and
 * two length bytes.
 */
const EMPTY = 0x80
const HASH = 0xa0
const LIST = 0xc0
const LONG_LIST = 0xf8
const LONGER_LIST = 0xf9

/**
 * Indexes of the sections after the row header: the RLP prefix, sixteen items, the empty value, and for each
 * of the sixteen children the rest of its reference (`reference.ts`).
 */
const PREFIX = 0
const ITEMS = 1
const VALUE = 17
const RESTS = 18
const END = 34

const NO_STARTS: readonly number[] = Array.from({ length: END + 1 }, () => HEAD_BYTES)

/** A branch row that is changed in place. */
export class BranchRow {
  readonly #bytes: Uint8Array
  /** The offset of each section, and of the row's end. */
  readonly #starts: number[] = NO_STARTS.slice()

  constructor(capacity = ROW_BYTES_MAX) {
    this.#bytes = shortLived(capacity)
  }

  /** Copies a stored row into this buffer. */
  load(row: Uint8Array): this {
    const bytes = this.#bytes
    const starts = this.#starts
    bytes.set(row)

    // Locate the sections of the RLP, and then the rests of the references that follow it.
    const first = bytes[HEAD_BYTES] as number
    let at = HEAD_BYTES + listPrefixBytes(first)
    for (let i = 0; i < 16; i++) {
      starts[ITEMS + i] = at
      at += itemBytes(bytes[at] as number)
    }
    starts[VALUE] = at
    const rlpEnd = HEAD_BYTES + (((bytes[0] as number) << 8) | (bytes[1] as number))
    assertStored(at + 1 === rlpEnd && bytes[at] === EMPTY, 'branch row must start with its RLP')

    at = rlpEnd
    for (let i = 0; i < 16; i++) {
      starts[RESTS + i] = at
      if (this.has(i)) at += 1 + (bytes[at] as number)
    }
    starts[END] = at
    assertStored(at === row.length, 'branch row length must match its references')
    return this
  }

  has(nibble: number): boolean {
    return this.#bytes[this.#start(ITEMS + nibble)] !== EMPTY
  }

  /** Returns a copy of the reference to a child. */
  child(nibble: number): Reference | undefined {
    const bytes = this.#bytes
    const item = this.#start(ITEMS + nibble)
    if (bytes[item] === EMPTY) return undefined
    return referenceIn(bytes, this.#isLeaf(nibble), {
      from: bytes[item] === HASH ? item + 1 : item,
      to: this.#start(ITEMS + nibble + 1),
      restFrom: this.#start(RESTS + nibble) + 1,
      restTo: this.#start(RESTS + nibble + 1),
    })
  }

  /** Replaces the reference to a child. Undefined removes the child. */
  set(nibble: number, reference: Reference | undefined): void {
    const bytes = this.#bytes
    const embeddingBytes = reference === undefined ? 0 : (reference[0] as number) & 0x7f
    // An empty item and a hash are RLP strings and need a prefix. An embedded node already has its own.
    const hasPrefix = embeddingBytes === 0 || embeddingBytes === HASH_BYTES

    // Resize the child's two sections.
    this.#resize(RESTS + nibble, reference === undefined ? 0 : 1 + (reference[1] as number))
    if (this.#resize(ITEMS + nibble, embeddingBytes + (hasPrefix ? 1 : 0))) this.#writeLengths()

    // Update the bitmap of leaf children.
    const bitmapOffset = nibble < 8 ? 3 : 2
    const bit = 1 << (nibble & 7)
    bytes[bitmapOffset] =
      ((bytes[bitmapOffset] as number) & ~bit) | (reference !== undefined && isLeaf(reference) ? bit : 0)

    let at = this.#start(ITEMS + nibble)
    if (hasPrefix) bytes[at++] = EMPTY + embeddingBytes
    if (reference === undefined) return

    // Copy the embedding and the rest in loops, because creating a view costs more than copying these few bytes.
    let from = 2
    while (from < 2 + embeddingBytes) bytes[at++] = reference[from++] as number
    at = this.#start(RESTS + nibble)
    bytes[at++] = reference[1] as number
    while (from < reference.length) bytes[at++] = reference[from++] as number
  }

  hasSeveralChildren(): boolean {
    let children = 0
    for (let i = 0; i < 16 && children < 2; i++) if (this.has(i)) children++
    return children === 2
  }

  toBranch(): Branch {
    const branch = emptyBranch()
    for (let i = 0; i < 16; i++) branch[i] = this.child(i)
    return branch
  }

  /** Returns the branch's RLP. Like all results of this class that are not marked as copies, it is a view. */
  rlp(): Uint8Array {
    return this.#bytes.subarray(HEAD_BYTES, this.#start(RESTS))
  }

  bytes(): Uint8Array {
    return this.#bytes.subarray(0, this.#start(END))
  }

  #start(part: number): number {
    return this.#starts[part] as number
  }

  #isLeaf(nibble: number): boolean {
    return ((((this.#bytes[2] as number) << 8) | (this.#bytes[3] as number)) & (1 << nibble)) !== 0
  }

  /** Resizes a section and shifts the later ones. Returns false if it already has this length. */
  #resize(part: number, length: number): boolean {
    const end = this.#start(part + 1)
    const more = this.#start(part) + length - end
    if (more === 0) return false
    this.#bytes.copyWithin(end + more, end, this.#start(END))
    for (let i = part + 1; i <= END; i++) this.#starts[i] = this.#start(i) + more
    return true
  }

  /** Rewrites the RLP length in the row header and the RLP's list prefix, after an item has changed its length. */
  #writeLengths(): void {
    const bytes = this.#bytes
    const payload = this.#start(RESTS) - this.#start(ITEMS)
    const prefix = listPrefixBytesFor(payload)
    this.#resize(PREFIX, prefix)

    bytes[0] = (prefix + payload) >> 8
    bytes[1] = prefix + payload

    if (prefix === 1) {
      bytes[HEAD_BYTES] = LIST + payload
    } else if (prefix === 2) {
      bytes[HEAD_BYTES] = LONG_LIST
      bytes[HEAD_BYTES + 1] = payload
    } else {
      bytes[HEAD_BYTES] = LONGER_LIST
      bytes[HEAD_BYTES + 1] = payload >> 8
      bytes[HEAD_BYTES + 2] = payload
    }
  }
}

/** Returns the length of the RLP list prefix that begins with this byte. */
function listPrefixBytes(first: number): number {
  if (first === LONGER_LIST) return 3
  return first === LONG_LIST ? 2 : 1
}

/** Returns the length of the branch item that begins with this byte: an empty string, a hash or an embedded node. */
function itemBytes(prefix: number): number {
  if (prefix === EMPTY) return 1
  if (prefix === HASH) return 1 + HASH_BYTES
  return prefix - LIST + 1
}

/** Encodes a branch as a stored row. The result is part of a shared buffer, and must not be kept. */
export function encodeBranch(branch: Branch): Uint8Array {
  const rlp = branchRlp(branch)
  let length = HEAD_BYTES + rlp.length
  let leaves = 0
  for (let i = 0; i < 16; i++) {
    const child = branch[i]
    if (child === undefined) continue
    length += 1 + (child[1] as number)
    if (isLeaf(child)) leaves |= 1 << i
  }

  const out = shortLived(length)
  out[0] = rlp.length >> 8
  out[1] = rlp.length
  out[2] = leaves >> 8
  out[3] = leaves
  out.set(rlp, HEAD_BYTES)

  let at = HEAD_BYTES + rlp.length
  for (const child of branch) {
    if (child === undefined) continue
    const rest = child[1] as number
    out[at++] = rest
    for (let i = child.length - rest; i < child.length; i++) out[at++] = child[i] as number
  }
  return out
}

/** Returns a view of the branch's RLP within its row. */
export function rlpInRow(row: Uint8Array): Uint8Array {
  return row.subarray(HEAD_BYTES, HEAD_BYTES + (((row[0] as number) << 8) | (row[1] as number)))
}

/** Decodes a stored row into the references to its children, which are copies. */
export function decodeBranch(row: Uint8Array): Branch {
  return new BranchRow(row.length).load(row).toBranch()
}
