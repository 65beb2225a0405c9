/**
 * Builds Merkle proofs for `eth_getProof` (EIP-1186): the nodes on a key's path from the root, which prove
 * its value or its absence.
 */
import { assert } from '#base/lib/assert.ts'
import { nibbleAt, setNibble } from './nibbles.ts'
import {
  branchRlp,
  embed,
  extensionOf,
  extensionRlp,
  isLeaf,
  leafKeyOf,
  leafRlp,
  leafValueOf,
  type Reference,
} from './reference.ts'
import { type Owner, rootKey, type TrieReader } from './rows.ts'
import { readBranch } from './update.ts'

/**
 * Builds the proof for a key and returns the RLP of each node, root first. As in geth, a node shorter than 32
 * bytes is embedded in its parent and not listed.
 *
 * @param owner the prefix of the trie's rows, which selects the account trie or one storage trie
 * @param key the hashed key, 32 bytes
 */
export function prove(rows: TrieReader, owner: Owner, key: Uint8Array): Uint8Array[] {
  const nodes: Uint8Array[] = []
  const add = (rlp: Uint8Array): void => {
    if (nodes.length === 0 || rlp.length >= 32) nodes.push(rlp)
  }

  // Only branches have rows. A *reference* is what a row holds about one child: a whole leaf, or the nibbles
  // of the extension (if any) that leads to the next branch.
  let reference: Reference | undefined = rows.get(rootKey(owner))?.slice()
  for (let depth = 0; reference !== undefined;) {
    if (isLeaf(reference)) {
      add(leafRlp(leafKeyOf(reference), depth, leafValueOf(reference)))
      return nodes
    }

    const extension = extensionOf(reference)
    const at = depth + extension.length
    const follows = extension.every((nibble, i) => nibbleAt(key, depth + i) === nibble)
    const branch = readBranch(rows, owner, pathWith(key, depth, extension), at)
    const rlp = branchRlp(branch)

    if (extension.length > 0) add(extensionRlp(extension, embed(rlp)))
    if (!follows) return nodes
    add(rlp)

    assert(at < 2 * key.length, 'branch depth must be less than the key length')
    reference = branch[nibbleAt(key, at)]
    depth = at + 1
  }
  return nodes
}

function pathWith(key: Uint8Array, depth: number, extension: Uint8Array): Uint8Array {
  const path = key.slice()
  extension.forEach((nibble, i) => setNibble(path, depth + i, nibble))
  return path
}
