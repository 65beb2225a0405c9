/**
 * Computes the root of a Merkle-Patricia trie (Yellow Paper appendix D) from all its entries, in one pass
 * over sorted keys. Used for the lists of a block (keys are the RLP of the index) and for small, complete
 * states (keys are hashes).
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert } from '#base/lib/assert.ts'
import { compareBytes, fromHex } from '#base/lib/bytes.ts'
import { shortLivedRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { hexPrefix, nibblesOf } from './nibbles.ts'

export interface TrieEntry {
  readonly key: Uint8Array
  readonly value: Uint8Array
}

/** The root of an empty trie: keccak-256 of the RLP of an empty byte string. */
export const EMPTY_TRIE_ROOT = '0x56e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421'

const NOTHING = new Uint8Array(0)

/** Computes the 32-byte root of a trie from its entries. Keys must be distinct and may be in any order. */
export function trieRoot(entries: readonly TrieEntry[]): Uint8Array {
  if (entries.length === 0) return fromHex(EMPTY_TRIE_ROOT)
  const sorted = entries.map(({ key, value }) => ({ nibbles: nibblesOf(key), value }))
  sorted.sort((a, b) => compareBytes(a.nibbles, b.nibbles))
  return keccak256(shortLivedRlp(node(sorted, 0, sorted.length, 0)))
}

/** Computes the root of a list keyed by index, as used for transactions, receipts and withdrawals. */
export function orderedTrieRoot(items: readonly Uint8Array[]): Uint8Array {
  return trieRoot(items.map((value, index) => ({ key: shortLivedRlp(rlpOf(index)), value })))
}

interface Leaf {
  readonly nibbles: Uint8Array
  readonly value: Uint8Array
}

/** Builds the node above the leaves from index `from` up to `to`, which share their first `depth` nibbles. */
function node(leaves: readonly Leaf[], from: number, to: number, depth: number): RlpItem {
  const { nibbles, value } = leaves[from] as Leaf
  if (to - from === 1) return [hexPrefix(nibbles, true, depth), value]

  const last = (leaves[to - 1] as Leaf).nibbles
  let shared = depth
  while (shared < nibbles.length && nibbles[shared] === last[shared]) shared++
  const below = branch(leaves, from, to, shared)
  return shared === depth ? below : [hexPrefix(nibbles.slice(depth, shared), false), reference(below)]
}

function branch(leaves: readonly Leaf[], from: number, to: number, depth: number): RlpItem {
  const first = leaves[from] as Leaf
  const endsHere = first.nibbles.length === depth
  const items: RlpItem[] = []
  let next = endsHere ? from + 1 : from

  for (let nibble = 0; nibble < 16; nibble++) {
    const begin = next
    while (next < to && (leaves[next] as Leaf).nibbles[depth] === nibble) next++
    items.push(begin === next ? NOTHING : reference(node(leaves, begin, next, depth + 1)))
  }
  assert(next === to, 'trie keys must be distinct')

  items.push(endsHere ? first.value : NOTHING)
  return items
}

/**
 * Returns a node as its parent contains it: the node itself if its RLP is shorter than a hash, otherwise its
 * hash.
 */
function reference(item: RlpItem): RlpItem {
  const rlp = shortLivedRlp(item)
  return rlp.length < 32 ? item : keccak256(rlp)
}
