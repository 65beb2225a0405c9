/**
 * Verifies the rows of a state trie by hashing every leaf and branch again. Only the branches of one path are held
 * in memory.
 *
 * The stored trie has a row for each branch and for each root. A row holds a *reference* to each child: the
 * child's hash or inline RLP, and the key and value of a leaf or the path of an extension.
 */
import { decodeBranch } from '#ethereum/chain/trie/branch-row.ts'
import { setNibble } from '#ethereum/chain/trie/nibbles.ts'
import {
  branchReference,
  branchRlp,
  embed,
  extensionOf,
  isLeaf,
  leafKeyOf,
  leafReference,
  leafValueOf,
  type Reference,
} from '#ethereum/chain/trie/reference.ts'
import {
  ACCOUNTS,
  branchKey,
  type Owner,
  rootKey,
  storageOwner,
  type TrieReader,
} from '#ethereum/chain/trie/rows.ts'
import { storageRootIn } from '#ethereum/chain/trie/state-trie.ts'
import { rootHash } from '#ethereum/chain/trie/update.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { fractionBelow } from '#store/base-state/entries.ts'

/** Number of leaves between two progress reports. */
const PROGRESS_INTERVAL = 10_000

/** The first difference. `expected` is the value in the store or the header. */
export interface Difference {
  readonly kind: 'differs'
  readonly what: string
  readonly expected: string
  readonly computed: string
}

/**
 * Checks that the rows form a trie with this state root, and returns the first difference if they do not.
 *
 * @param onLeaf receives the hashed key of each account and slot, in order; `slot` is undefined for an account
 */
export function checkTrie(
  rows: TrieReader,
  stateRoot: Uint8Array,
  onLeaf: (account: Uint8Array, slot?: Uint8Array) => void,
): Difference | undefined {
  return checkOne(rows, { owner: ACCOUNTS, name: 'the account trie', root: stateRoot }, (account, value) => {
    onLeaf(account)
    const owner = storageOwner(account)
    const name = `the storage trie of account hash ${toHex(account)}`
    return checkOne(rows, { owner, name, root: storageRootIn(value) }, (slot) => {
      onLeaf(account, slot)
      return undefined
    })
  })
}

/** Checks the trie at a view's head, if it has a verified one, and reports progress as a fraction. */
export function checkViewTrie(
  storeView: { trieRows(): TrieReader | undefined },
  stateRoot: Uint8Array,
  { onProgress }: { readonly onProgress: (done: number, of: number) => void },
): Difference | undefined {
  const rows = storeView.trieRows()
  let leaves = 0
  const onLeaf = (account: Uint8Array): void => {
    leaves++
    if (leaves % PROGRESS_INTERVAL === 0) onProgress(fractionBelow(account), 1)
  }
  return rows && checkTrie(rows, stateRoot, onLeaf)
}

/**
 * Checks the account trie or one storage trie depth-first, and calls `checkLeaf` for each leaf whose hash is
 * correct.
 */
function checkOne(
  rows: TrieReader,
  { owner, name, root }: { readonly owner: Owner; readonly name: string; readonly root: Uint8Array },
  checkLeaf: (key: Uint8Array, value: Uint8Array) => Difference | undefined,
): Difference | undefined {
  const path = new Uint8Array(32)

  // Checks that a stored reference matches the node that it refers to, and then checks that node's children.
  const check = (stored: Reference, depth: number): Difference | undefined => {
    if (isLeaf(stored)) {
      const key = leafKeyOf(stored)
      const value = leafValueOf(stored)
      const computed = leafReference(key, depth, value)
      if (!equalBytes(stored, computed)) return difference(`leaf ${toHex(key)} of ${name}`, stored, computed)
      return checkLeaf(key, value)
    }

    const extension = extensionOf(stored)
    extension.forEach((nibble, i) => setNibble(path, depth + i, nibble))
    const at = depth + extension.length

    const row = rows.get(branchKey(owner, path, at))
    const children = row && decodeBranch(row)
    const computed = children && branchReference(embed(branchRlp(children)), extension)
    if (children === undefined || !equalBytes(stored, computed as Reference))
      return difference(`the branch at path ${toHex(path).slice(0, 2 + at)} of ${name}`, stored, computed)

    for (const [nibble, child] of children.entries()) {
      setNibble(path, at, nibble)
      const found = child && check(child, at + 1)
      if (found !== undefined) return found
    }
    return undefined
  }

  const top = rows.get(rootKey(owner))?.slice()
  if (!equalBytes(rootHash(top), root)) return difference(`the root of ${name}`, root, rootHash(top))
  return top && check(top, 0)
}

/** Describes a difference between a stored value and the one that was computed. Either may be absent. */
export function difference(what: string, expected?: Uint8Array, computed?: Uint8Array): Difference {
  const describe = (value?: Uint8Array): string => (value ? toHex(value) : 'nothing')
  return { kind: 'differs', what, expected: describe(expected), computed: describe(computed) }
}
