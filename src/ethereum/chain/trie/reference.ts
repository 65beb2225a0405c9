/**
 * Child references of the stored trie, and the RLP encoding of its nodes. Only branches are stored as
 * database rows, and a *reference* is what a row holds about one child. With sizes in bytes, it is `kind and
 * embedding length 1 ‖ rest length 1 ‖ embedding ‖ rest`. The *embedding* is the child as it appears in its
 * parent's RLP: its hash, or its own RLP if that is shorter. The *rest* depends on the kind of child.
 *
 * For a leaf, the rest is `hashed key 32 ‖ flag 1 ‖ value`, so a leaf needs no row and a trie needs no other
 * source. The flag is 1 if the value ends with an empty storage root and an empty code hash, which most
 * accounts have and which are then omitted. An extension shares one reference with the branch below it: the
 * rest is the extension's nibbles, and the row is stored at the branch's path.
 *
 * A *short-lived* result is part of a shared buffer, and must not be kept.
 */
import { keccak256, transientKeccak256 } from '#ethereum/revm/keccak.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { concatBytes, copyOf, fromHex, shortLived } from '#base/lib/bytes.ts'
import { hexPrefix, nibblesOf } from './nibbles.ts'
import { EMPTY_TRIE_ROOT } from './trie-root.ts'

/** A reference to a child, in the layout that is described above. */
export type Reference = Uint8Array

/** The masks for a reference's first byte, which holds the leaf flag and the length of the embedding. */
const LEAF = 0x80
const LENGTH = 0x7f
const HEAD_BYTES = 2
const NOTHING = new Uint8Array(0)
const HASH_BYTES = 32
/** RLP prefixes of 32 bytes and of an empty string. */
const HASH_PREFIX = 0xa0
const EMPTY = 0x80
/**
 * Hex prefixes of a leaf with an even and an odd number of nibbles. The odd one contains the first nibble.
 */
const EVEN_LEAF = 0x20
const ODD_LEAF = 0x30
/** Up to this value length, the length of the whole leaf fits in one byte, whatever its path. */
const SMALL_VALUE_BYTES_MAX = 200
/** The end of the RLP of an account without storage and code. */
const EMPTY_TAIL = fromHex(`0xa0${EMPTY_TRIE_ROOT.slice(2)}a0${EMPTY_CODE_HASH.slice(2)}`)
/** The offset of the value in the rest of a leaf's reference. */
const VALUE_AT = HASH_BYTES + 1

/** Returns whether a reference points to a leaf rather than a branch. */
export function isLeaf(reference: Reference): boolean {
  return ((reference[0] as number) & LEAF) !== 0
}

/**
 * Returns the node as its parent's RLP contains it: its hash, or the node itself if its RLP is shorter than
 * 32 bytes. The result is a copy, because creating a view of a short array costs more.
 */
export function embeddingOf(reference: Reference): Uint8Array {
  return reference.slice(HEAD_BYTES, HEAD_BYTES + ((reference[0] as number) & LENGTH))
}

/** Returns a copy of the 32-byte hashed key in a leaf's reference. */
export function leafKeyOf(reference: Reference): Uint8Array {
  return copyOf(reference, restAt(reference), HASH_BYTES)
}

/** Returns a short-lived copy of the value in a leaf's reference. */
export function leafValueOf(reference: Reference): Uint8Array {
  const from = restAt(reference) + VALUE_AT
  const length = reference.length - from
  const hasTail = reference[from - 1] === 1

  const value = shortLived(length + (hasTail ? EMPTY_TAIL.length : 0))
  for (let i = 0; i < length; i++) value[i] = reference[from + i] as number
  if (hasTail) value.set(EMPTY_TAIL, length)
  return value
}

/** Returns the extension's nibbles in a branch's reference, one per byte. Empty if there is no extension. */
export function extensionOf(reference: Reference): Uint8Array {
  return reference[1] === 0 ? NOTHING : copyOf(reference, restAt(reference), reference[1] as number)
}

/**
 * Builds the reference to a leaf.
 *
 * @param key the hashed key, 32 bytes
 * @param depth the number of its nibbles above the leaf
 * @param value at most 110 bytes, like the largest account
 */
export function leafReference(key: Uint8Array, depth: number, value: Uint8Array): Reference {
  const embedding = transientEmbedding(leafRlp(key, depth, value))
  const kept = hasEmptyTail(value) ? value.length - EMPTY_TAIL.length : value.length
  const at = HEAD_BYTES + embedding.length

  const out = shortLived(at + VALUE_AT + kept)
  out[0] = LEAF | embedding.length
  out[1] = VALUE_AT + kept
  out.set(embedding, HEAD_BYTES)
  out.set(key, at)
  out[at + HASH_BYTES] = kept < value.length ? 1 : 0
  for (let i = 0; i < kept; i++) out[at + VALUE_AT + i] = value[i] as number
  return out
}

function hasEmptyTail(value: Uint8Array): boolean {
  const from = value.length - EMPTY_TAIL.length
  if (from < 0) return false
  for (let i = 0; i < EMPTY_TAIL.length; i++) if (value[from + i] !== EMPTY_TAIL[i]) return false
  return true
}

/**
 * Builds the reference to a branch, with an optional extension above it.
 *
 * @param branch the embedding of the branch itself
 * @param extension one nibble per byte; empty for none
 */
export function branchReference(branch: Uint8Array, extension: Uint8Array): Reference {
  const embedding = extension.length === 0 ? branch : transientEmbedding(extensionRlp(extension, branch))
  const out = shortLived(HEAD_BYTES + embedding.length + extension.length)
  out[0] = embedding.length
  out[1] = extension.length
  out.set(embedding, HEAD_BYTES)
  if (extension.length > 0) out.set(extension, HEAD_BYTES + embedding.length)
  return out
}

/** Builds a reference from its embedding and its rest, both at positions in `bytes`. */
export function referenceIn(
  bytes: Uint8Array,
  leaf: boolean,
  { from, to, restFrom, restTo }: { from: number; to: number; restFrom: number; restTo: number },
): Reference {
  const out = shortLived(HEAD_BYTES + to - from + restTo - restFrom)
  out[0] = (leaf ? LEAF : 0) | (to - from)
  out[1] = restTo - restFrom
  let at = HEAD_BYTES
  for (let i = from; i < to; i++) out[at++] = bytes[i] as number
  for (let i = restFrom; i < restTo; i++) out[at++] = bytes[i] as number
  return out
}

/** Returns the length in bytes of the reference at offset `at`. */
export function referenceBytes(bytes: Uint8Array, at: number): number {
  return HEAD_BYTES + ((bytes[at] as number) & LENGTH) + (bytes[at + 1] as number)
}

function restAt(reference: Reference): number {
  return HEAD_BYTES + ((reference[0] as number) & LENGTH)
}

/**
 * Returns a node as its parent contains it: the RLP itself if it is shorter than 32 bytes, otherwise its
 * hash.
 */
export function embed(rlp: Uint8Array): Uint8Array {
  return rlp.length < HASH_BYTES ? rlp : keccak256(rlp)
}

/** Works like {@link embed}, but the result is valid only until the next hash is computed. */
export function transientEmbedding(rlp: Uint8Array): Uint8Array {
  return rlp.length < HASH_BYTES ? rlp : transientKeccak256(rlp)
}

/**
 * Encodes a leaf node as RLP.
 *
 * @param key the hashed key
 * @param depth the number of its nibbles above the leaf
 */
export function leafRlp(key: Uint8Array, depth: number, value: Uint8Array): Uint8Array {
  if (value.length > SMALL_VALUE_BYTES_MAX) return encodeRlp([hexPrefix(nibblesOf(key, depth), true), value])

  // The key is already packed, so its remaining bytes are copied without splitting them into nibbles.
  const from = (depth + 1) >> 1
  const pathBytes = 1 + key.length - from
  const pathHead = pathBytes === 1 ? 0 : 1
  const valueHead = stringPrefixBytesFor(value)
  const length = pathHead + pathBytes + valueHead + value.length
  const head = length < 56 ? 1 : 2

  const out = shortLived(head + length)
  if (head === 1) out[0] = 0xc0 + length
  else {
    out[0] = 0xf8
    out[1] = length
  }

  let at = head
  if (pathHead === 1) out[at++] = EMPTY + pathBytes
  out[at++] = depth & 1 ? ODD_LEAF | ((key[depth >> 1] as number) & 15) : EVEN_LEAF
  for (let i = from; i < key.length; i++) out[at++] = key[i] as number

  if (valueHead === 1) out[at++] = EMPTY + value.length
  else if (valueHead === 2) {
    out[at++] = 0xb8
    out[at++] = value.length
  }
  out.set(value, at)
  return out
}

/** Returns the length of the RLP prefix for a byte string of fewer than 256 bytes. */
function stringPrefixBytesFor(value: Uint8Array): number {
  if (value.length === 1 && (value[0] as number) < EMPTY) return 0
  return value.length < 56 ? 1 : 2
}

/** Returns the length of the RLP prefix for a trie node whose payload has this many bytes. */
export function listPrefixBytesFor(payloadBytes: number): number {
  if (payloadBytes < 56) return 1
  return payloadBytes < 0x100 ? 2 : 3
}

/** Encodes an extension node as RLP. `branch` is the embedding of the branch below it. */
export function extensionRlp(nibbles: Uint8Array, branch: Uint8Array): Uint8Array {
  if (branch.length === HASH_BYTES) return encodeRlp([hexPrefix(nibbles, false), branch])

  const path = encodeRlp(hexPrefix(nibbles, false))
  const length = path.length + branch.length
  const head = length < 56 ? Uint8Array.of(0xc0 + length) : Uint8Array.of(0xf8, length)
  return concatBytes(head, path, branch)
}

/**
 * The references to a branch's sixteen children. A branch has no value, because all keys have the same
 * length.
 */
export type Branch = (Reference | undefined)[]

const NO_CHILDREN: Readonly<Branch> = Array.from({ length: 16 }, () => undefined)

/** Creates a branch without children. */
export function emptyBranch(): Branch {
  return NO_CHILDREN.slice()
}

/** Encodes a branch node as RLP, into a short-lived array. */
export function branchRlp(branch: Branch): Uint8Array {
  let length = 1
  for (const child of branch) {
    const bytes = child === undefined ? 0 : (child[0] as number) & LENGTH
    length += bytes === HASH_BYTES ? bytes + 1 : Math.max(bytes, 1)
  }

  const head = listPrefixBytesFor(length)
  const out = shortLived(head + length)
  if (head === 1) out[0] = 0xc0 + length
  else {
    out[0] = 0xf7 + head - 1
    if (head === 3) out[1] = length >> 8
    out[head - 1] = length
  }

  let at = head
  for (const child of branch) {
    if (child === undefined) {
      out[at++] = EMPTY
      continue
    }

    const end = HEAD_BYTES + ((child[0] as number) & LENGTH)
    if (end === HEAD_BYTES + HASH_BYTES) out[at++] = HASH_PREFIX
    // Copy in a loop, because creating a view costs more than copying these few bytes.
    for (let i = HEAD_BYTES; i < end; i++) out[at++] = child[i] as number
  }

  out[at] = EMPTY
  return out
}
