/**
 * Reads the leaves of a stored trie in the order of their hashed keys. Each branch is a database row, which
 * holds its leaves and the extensions below it. `owner` is the key prefix that selects the account trie or
 * one storage trie.
 */
import { compareBytes, equalBytes } from '#base/lib/bytes.ts'
import { BranchRow } from './branch-row.ts'
import { nibbleAt, setNibble } from './nibbles.ts'
import { extensionOf, isLeaf, leafKeyOf, leafValueOf, type Reference } from './reference.ts'
import { branchKey, type Owner, rootKey, type TrieReader } from './rows.ts'
import { type Leaf, readBranch } from './update.ts'

/** Yields the leaves whose keys are at or after the 32-byte key `from`. The trie must not change meanwhile. */
export function* leavesFrom(rows: TrieReader, owner: Owner, from: Uint8Array): Generator<Leaf, undefined> {
  const path = new Uint8Array(from.length)

  /** @param isAfter whether the first `depth` nibbles of `path` already sort after those of `from` */
  function* below(reference: Reference, depth: number, isAfter: boolean): Generator<Leaf> {
    if (isLeaf(reference)) {
      const key = leafKeyOf(reference)
      if (isAfter || compareBytes(key, from) >= 0) yield { key, value: leafValueOf(reference) }
      return
    }

    // Follow the extension. `order` is the sign of the comparison between the path so far and `from`.
    let at = depth
    let order = isAfter ? 1 : 0
    for (const nibble of extensionOf(reference)) {
      order ||= nibble - nibbleAt(from, at)
      setNibble(path, at++, nibble)
    }
    if (order < 0) return

    const branch = readBranch(rows, owner, path, at)
    const first = order > 0 ? -1 : nibbleAt(from, at)
    for (const [nibble, child] of branch.entries()) {
      if (child === undefined || nibble < first) continue
      setNibble(path, at, nibble)
      yield* below(child, at + 1, nibble > first)
    }
  }

  const root = rows.get(rootKey(owner))?.slice()
  if (root !== undefined) yield* below(root, 0, false)
}

/** Returns the value of the leaf with this hashed key, or undefined if there is none. */
export function leafValue(rows: TrieReader, owner: Owner, key: Uint8Array): Uint8Array | undefined {
  let reference: Reference | undefined = rows.get(rootKey(owner))?.slice()
  for (let depth = 0; reference !== undefined; depth++) {
    if (isLeaf(reference)) return equalBytes(leafKeyOf(reference), key) ? leafValueOf(reference) : undefined

    depth += extensionOf(reference).length
    // The extension's nibbles need no comparison: if the key deviates from them, there is no row at its path.
    const row = rows.get(branchKey(owner, key, depth))
    reference = row && new BranchRow(row.length).load(row).child(nibbleAt(key, depth))
  }
  return undefined
}
