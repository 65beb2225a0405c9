/**
 * Loads the database rows that an update of the state trie will read into the page cache. Each branch is a
 * row, keyed by its path. So the *descent* to each changed key need not start at the root: it starts at the
 * depth where the key diverges from the previous one, and all descents can run concurrently.
 *
 * A branch that the update reaches only by splitting or joining an extension may not be prefetched. It is
 * usually on the same page as a row that is.
 */
import { BranchRow } from './branch-row.ts'
import { nibbleAt, sharedNibbles } from './nibbles.ts'
import { extensionOf, isLeaf, type Reference } from './reference.ts'
import { ACCOUNTS, branchKey, rootKey, storageOwner, type TrieReader } from './rows.ts'

/** The depth given to a trie's extra row above the root, which holds the reference to the root node. */
const ROOT = -1

interface Keyed {
  readonly key: Uint8Array
}

interface Descent {
  /** The hashed address of the account whose storage trie this is, or undefined for the account trie. */
  readonly account: Uint8Array | undefined
  /** The hashed key whose path is loaded, or undefined if only the root is needed. */
  readonly key: Uint8Array | undefined
  /**
   * The depth of the next row to read, so that a descent can resume after it has missed a page in the cache.
   */
  depth: number
}

/** Prefetches the paths to these accounts and slots, which are in ascending order, if `rows` has a page cache. */
export function prefetchPaths(
  rows: TrieReader,
  accounts: readonly (Keyed & { readonly slots: readonly Keyed[] })[],
): void {
  if (rows.pageCache === undefined) return

  const descents: Descent[] = []
  const add = (account: Uint8Array | undefined, leaves: readonly Keyed[]): void => {
    descents.push({ account, key: leaves[0]?.key, depth: ROOT })
    for (let i = 1; i < leaves.length; i++) {
      const { key } = leaves[i] as Keyed
      descents.push({ account, key, depth: 1 + sharedNibbles((leaves[i - 1] as Keyed).key, key, 0) })
    }
  }
  for (const { key, slots } of accounts) add(key, slots)
  add(undefined, accounts)

  const branch = new BranchRow()
  rows.pageCache.prefetch(descents, (descent) => descend(rows, descent, branch))
}

/** Reads the rows on one key's path, from the descent's current depth to the leaf. */
function descend(rows: TrieReader, descent: Descent, branch: BranchRow): void {
  const { account, key } = descent
  const owner = account ? storageOwner(account) : ACCOUNTS
  if (key === undefined) {
    rows.get(rootKey(owner))
    return
  }

  while (descent.depth < 2 * key.length) {
    const { depth } = descent
    const row = rows.get(depth === ROOT ? rootKey(owner) : branchKey(owner, key, depth))
    const next: Reference | undefined =
      row && depth !== ROOT ? branch.load(row).child(nibbleAt(key, depth)) : row
    if (next === undefined || isLeaf(next)) return
    descent.depth += 1 + extensionOf(next).length
  }
}
