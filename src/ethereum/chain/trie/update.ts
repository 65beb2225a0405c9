/**
 * Applies a batch of leaf changes to a stored trie in one traversal. Each branch on their paths is read,
 * hashed and written once. The result is the canonical trie (Yellow Paper appendix D) of the remaining
 * leaves.
 *
 * Only branches are stored as database rows (`rows.ts`), under a key prefix that identifies the trie, its
 * *owner*. A row holds a *reference* to each child: the child's hash, together with a leaf's key and value,
 * or with the nibbles of the extension that leads to the next branch. A reference thus depends on the depth
 * from which it leads.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { equalBytes, fromHex } from '#base/lib/bytes.ts'
import { EMPTY_TRIE_ROOT } from './trie-root.ts'
import { nibbleAt, nibblesOf, setNibble, sharedNibbles } from './nibbles.ts'
import { BranchRow, decodeBranch, encodeBranch, rlpInRow } from './branch-row.ts'
import {
  type Branch,
  branchReference,
  branchRlp,
  embed,
  embeddingOf,
  emptyBranch,
  extensionOf,
  isLeaf,
  leafKeyOf,
  leafReference,
  leafValueOf,
  type Reference,
  transientEmbedding,
} from './reference.ts'
import { branchKey, type Owner, rootKey, type TrieReader, type TrieRows } from './rows.ts'

export interface Leaf {
  /** The hashed key, 32 bytes. */
  readonly key: Uint8Array
  readonly value: Uint8Array
}

export interface LeafChange {
  readonly key: Uint8Array
  /**
   * The new value, or undefined to remove the leaf. A function derives the new value from the current one, and
   * has no effect if there is no such leaf.
   */
  readonly value: Uint8Array | undefined | ((current: Uint8Array) => Uint8Array)
}

const HASH_BYTES = 32
const EMPTY_ROOT = fromHex(EMPTY_TRIE_ROOT)

export interface Tries {
  readonly rows: TrieRows
  readonly branches: BranchRows
}

/**
 * Applies leaf changes to the trie of `owner` and returns its new 32-byte root hash.
 *
 * @param changes by strictly ascending key
 */
export function updateTrie(owner: Owner, changes: readonly LeafChange[], tries: Tries): Uint8Array {
  return new Update(owner, changes, tries).run()
}

/** Returns the current 32-byte root hash of the trie of `owner`. */
export function trieRootOf(rows: TrieReader, owner: Owner): Uint8Array {
  return rootHash(rows.get(rootKey(owner)))
}

/** Returns the 32-byte root hash for a root reference, or the empty trie's root for undefined. */
export function rootHash(reference: Reference | undefined): Uint8Array {
  if (reference === undefined) return EMPTY_ROOT
  const embedding = embeddingOf(reference)
  return embedding.length === HASH_BYTES ? embedding : keccak256(embedding)
}

/** Removes a whole trie. */
export function removeTrie(rows: TrieRows, owner: Owner): void {
  if (rows.drop !== undefined) return rows.drop(owner)

  const key = rootKey(owner)
  const root = rows.get(key)?.slice()
  if (root === undefined) return

  removeBelow(rows, owner, new Uint8Array(HASH_BYTES), 0, root)
  rows.changed?.(key, 1, [root])
  rows.remove(key)
}

/** Removes the rows of all branches below a reference at `depth`. It overwrites `path` from that depth on. */
function removeBelow(
  rows: TrieRows,
  owner: Owner,
  path: Uint8Array,
  depth: number,
  reference: Reference,
): void {
  if (isLeaf(reference)) return

  const extension = extensionOf(reference)
  extension.forEach((nibble, i) => setNibble(path, depth + i, nibble))
  const at = depth + extension.length

  const branch = readBranch(rows, owner, path, at)
  branch.forEach((child, nibble) => {
    if (child === undefined) return
    setNibble(path, at, nibble)
    removeBelow(rows, owner, path, at + 1, child)
  })

  const key = branchKey(owner, path, at)
  reportChanges(rows, key, branch, undefined)
  rows.remove(key)
}

/** Reads and decodes the branch at the first `depth` nibbles of `path`. The branch must exist. */
export function readBranch(rows: TrieReader, owner: Owner, path: Uint8Array, depth: number): Branch {
  const row = rows.get(branchKey(owner, path, depth))
  assertStored(row !== undefined, 'referenced branch must have a row')
  return decodeBranch(row)
}

/**
 * Calls `rows.changed` with the references that differ between two versions of a branch. Undefined is a
 * version without children.
 */
function reportChanges(
  rows: TrieRows,
  key: Uint8Array,
  was: Branch | undefined,
  is: Branch | undefined,
): void {
  if (rows.changed === undefined) return

  const before: (Reference | undefined)[] = []
  let nibbles = 0
  for (let nibble = 0; nibble < 16; nibble++) {
    if (sameReference(was?.[nibble], is?.[nibble])) continue
    nibbles |= 1 << nibble
    before.push(was?.[nibble])
  }
  if (nibbles !== 0) rows.changed(key, nibbles, before)
}

/** Holds one reusable branch buffer per depth, shared by all tries of a block. */
export class BranchRows {
  readonly #rows: BranchRow[] = []

  at(depth: number): BranchRow {
    this.#rows[depth] ??= new BranchRow()
    return this.#rows[depth]
  }
}

/** One traversal of a trie. In its methods, `from` and `to` delimit a range of the sorted changes. */
class Update {
  readonly #rows: TrieRows
  readonly #owner: Owner
  readonly #changes: readonly LeafChange[]
  readonly #branches: BranchRows

  constructor(owner: Owner, changes: readonly LeafChange[], { rows, branches }: Tries) {
    this.#rows = rows
    this.#owner = owner
    this.#changes = changes
    this.#branches = branches
  }

  run(): Uint8Array {
    const key = rootKey(this.#owner)
    const before = this.#rows.get(key)?.slice()
    const after = this.#change(0, before, 0, this.#changes.length)
    if (!sameReference(before, after)) {
      this.#rows.changed?.(key, 1, [before])
      if (after === undefined) this.#rows.remove(key)
      else this.#rows.put(key, after)
    }
    return rootHash(after)
  }

  /**
   * Applies the changes `from` to `to` below `depth` and returns the new reference there. Their keys share
   * the first `depth` nibbles.
   */
  #change(depth: number, reference: Reference | undefined, from: number, to: number): Reference | undefined {
    if (from === to) return reference
    if (reference === undefined) return this.#build(depth, this.#writtenLeaves(from, to))
    if (isLeaf(reference)) return this.#changeAtLeaf(depth, reference, from, to)

    const extension = extensionOf(reference)
    const followed = this.#followed(depth, extension, from, to)
    if (followed === extension.length) return this.#changeBranch(depth, depth + followed, reference, from, to)

    // Some changes diverge from the extension, so split it with a new branch at the first nibble where one
    // does.
    const path = this.#keyOf(from)
    const at = depth + followed
    const branch = emptyBranch()
    branch[extension[followed] as number] = this.#shortened(path, depth, extension, followed + 1)
    this.#eachNibble(at, from, to, (nibble, begin, end) => {
      branch[nibble] = this.#change(at + 1, branch[nibble], begin, end)
    })
    return this.#writeNewBranch(depth, at, path, branch)
  }

  /**
   * Applies changes to the branch at depth `at`, to which `reference` leads from `depth`, and returns the new
   * reference. The branch's row is edited in place.
   */
  #changeBranch(
    depth: number,
    at: number,
    reference: Reference,
    from: number,
    to: number,
  ): Reference | undefined {
    const path = this.#keyOf(from)
    const key = branchKey(this.#owner, path, at)
    const row = this.#rows.get(key)
    assertStored(row !== undefined, 'referenced branch must have a row')
    const branch = this.#branches.at(at).load(row)

    // Apply the changes child by child, and record the previous references of the children that have changed.
    let nibbles = 0
    const before: (Reference | undefined)[] = []
    for (let begin = from; begin < to;) {
      const nibble = nibbleAt(this.#keyOf(begin), at)
      const end = this.#endOf(nibble, at, begin, to)
      const was = branch.child(nibble)
      const is = this.#change(at + 1, was, begin, end)
      begin = end
      if (sameReference(was, is)) continue
      nibbles |= 1 << nibble
      before.push(was)
      branch.set(nibble, is)
    }

    if (nibbles === 0) return reference
    if (branch.hasSeveralChildren()) {
      this.#rows.changed?.(key, nibbles, before)
      this.#rows.put(key, branch.bytes())
      return branchReference(transientEmbedding(branch.rlp()), extensionOf(reference))
    }
    return this.#collapse(depth, at, path, { branch: branch.toBranch(), nibbles, before })
  }

  /** Removes a branch that has fewer than two children left. A remaining child takes its place. */
  #collapse(
    depth: number,
    at: number,
    path: Uint8Array,
    { branch, nibbles, before }: { branch: Branch; nibbles: number; before: (Reference | undefined)[] },
  ): Reference | undefined {
    const key = branchKey(this.#owner, path, at)

    // Restore the branch as it was stored, to report the removal of all its references.
    const was = branch.slice()
    let next = 0
    for (let nibble = 0; nibble < 16; nibble++) if (nibbles & (1 << nibble)) was[nibble] = before[next++]

    reportChanges(this.#rows, key, was, undefined)
    this.#rows.remove(key)
    const only = branch.findIndex((child) => child !== undefined)
    return only < 0 ? undefined : this.#promoteChild(depth, at, path, only, branch[only] as Reference)
  }

  /** Calls `each` for every run of changes whose keys have the same nibble at `depth`. */
  #eachNibble(
    depth: number,
    from: number,
    to: number,
    each: (nibble: number, begin: number, end: number) => void,
  ): void {
    for (let begin = from; begin < to;) {
      const nibble = nibbleAt(this.#keyOf(begin), depth)
      const end = this.#endOf(nibble, depth, begin, to)
      each(nibble, begin, end)
      begin = end
    }
  }

  #keyOf(index: number): Uint8Array {
    return (this.#changes[index] as LeafChange).key
  }

  /** Returns the index after the run of changes that starts at `from` and has this nibble at `depth`. */
  #endOf(nibble: number, depth: number, from: number, to: number): number {
    let end = from + 1
    while (end < to && nibbleAt(this.#keyOf(end), depth) === nibble) end++
    return end
  }

  /**
   * Returns the number of the extension's nibbles that all changes share. Changes are sorted, so comparing
   * the first and the last is enough.
   */
  #followed(depth: number, extension: Uint8Array, from: number, to: number): number {
    const first = this.#keyOf(from)
    const last = this.#keyOf(to - 1)
    let i = 0
    while (
      i < extension.length &&
      nibbleAt(first, depth + i) === extension[i] &&
      nibbleAt(last, depth + i) === extension[i]
    )
      i++
    return i
  }

  /** Lists the changes that set a value, leaving out removals and functions of the current value. */
  #writtenLeaves(from: number, to: number): Leaf[] {
    const leaves: Leaf[] = []
    for (let i = from; i < to; i++) {
      const change = this.#changes[i] as LeafChange
      if (typeof change.value === 'object') leaves.push(change as Leaf)
    }
    return leaves
  }

  /** Applies changes at the position of an existing leaf, by rebuilding the subtree from the resulting leaves. */
  #changeAtLeaf(depth: number, reference: Reference, from: number, to: number): Reference | undefined {
    const key = leafKeyOf(reference)
    const leaves = this.#writtenLeaves(from, to)

    // Find the change to the existing leaf, if there is one. A new value or a removal replaces that leaf.
    let own: LeafChange | undefined
    for (let i = from; i < to; i++) if (equalBytes(this.#keyOf(i), key)) own = this.#changes[i]
    if (own !== undefined) this.#rows.replaced?.(own.key, reference)
    if (own !== undefined && typeof own.value !== 'function') return this.#build(depth, leaves)
    if (own === undefined && leaves.length === 0) return reference

    // The existing leaf remains, so insert it among the new leaves in key order.
    const current = leafValueOf(reference)
    const value = typeof own?.value === 'function' ? own.value(current) : current
    const index = leaves.findIndex((leaf) => isBefore(key, leaf.key))
    leaves.splice(index < 0 ? leaves.length : index, 0, { key, value })
    return this.#build(depth, leaves)
  }

  /** Builds a subtree from leaves at a position that had no branch. */
  #build(depth: number, leaves: readonly Leaf[], from = 0, to = leaves.length): Reference | undefined {
    if (from === to) return undefined
    const first = leaves[from] as Leaf
    if (to - from === 1) return leafReference(first.key, depth, first.value)

    const at = sharedNibbles(first.key, (leaves[to - 1] as Leaf).key, depth)
    assert(at < 2 * HASH_BYTES, 'trie keys must be distinct')

    const branch = emptyBranch()
    for (let begin = from; begin < to;) {
      const nibble = nibbleAt((leaves[begin] as Leaf).key, at)
      let end = begin + 1
      while (end < to && nibbleAt((leaves[end] as Leaf).key, at) === nibble) end++
      branch[nibble] = this.#build(at + 1, leaves, begin, end)
      begin = end
    }

    return this.#writeNewBranch(depth, at, first.key, branch)
  }

  /**
   * Writes a new branch and returns the reference to it from `depth`. With fewer than two children no branch
   * is written.
   */
  #writeNewBranch(depth: number, at: number, path: Uint8Array, branch: Branch): Reference | undefined {
    const only = onlyChild(branch)
    if (only === undefined) {
      const key = branchKey(this.#owner, path, at)
      reportChanges(this.#rows, key, undefined, branch)
      const row = encodeBranch(branch)
      this.#rows.put(key, row)
      return branchReference(transientEmbedding(rlpInRow(row)), nibblesOf(path, depth, at))
    }

    if (only.nibble < 0) return undefined
    return this.#promoteChild(depth, at, path, only.nibble, branch[only.nibble] as Reference)
  }

  /** Returns the reference from `depth` to the only remaining child of the collapsed branch at depth `at`. */
  #promoteChild(depth: number, at: number, path: Uint8Array, nibble: number, child: Reference): Reference {
    if (isLeaf(child)) return leafReference(leafKeyOf(child), depth, leafValueOf(child))

    const below = extensionOf(child)
    const whole = new Uint8Array(HASH_BYTES)
    whole.set(path.subarray(0, (at + 1) >> 1))
    setNibble(whole, at, nibble)
    below.forEach((next, i) => setNibble(whole, at + 1 + i, next))

    // Without an extension, the child's reference already has the hash of its branch. Otherwise it has the hash of
    // the extension, so read the branch and hash it again.
    const to = at + 1 + below.length
    const branch =
      below.length === 0
        ? embeddingOf(child)
        : embed(branchRlp(readBranch(this.#rows, this.#owner, whole, to)))
    return branchReference(branch, nibblesOf(whole, depth, to))
  }

  /**
   * Returns the reference to the branch at the end of an extension, without the extension's first `skipped`
   * nibbles.
   */
  #shortened(path: Uint8Array, depth: number, extension: Uint8Array, skipped: number): Reference {
    const whole = new Uint8Array(HASH_BYTES)
    whole.set(path.subarray(0, (depth + 1) >> 1))
    extension.forEach((nibble, i) => setNibble(whole, depth + i, nibble))
    const branch = readBranch(this.#rows, this.#owner, whole, depth + extension.length)
    return branchReference(embed(branchRlp(branch)), extension.slice(skipped))
  }
}

/**
 * Returns the nibble of a branch's only child, which is −1 if it has none, or undefined if it has two or more
 * children.
 */
function onlyChild(branch: Branch): { nibble: number } | undefined {
  let nibble = -1
  for (let i = 0; i < 16; i++) {
    if (branch[i] === undefined) continue
    if (nibble >= 0) return undefined
    nibble = i
  }
  return { nibble }
}

function sameReference(a: Reference | undefined, b: Reference | undefined): boolean {
  return a === b || (a !== undefined && b !== undefined && equalBytes(a, b))
}

function isBefore(a: Uint8Array, b: Uint8Array): boolean {
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return (a[i] as number) < (b[i] as number)
  return false
}
