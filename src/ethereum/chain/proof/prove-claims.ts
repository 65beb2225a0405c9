/**
 * Proves a block's *claims*, the state changes that a node reports for it, on the known nodes of its parent's
 * tries. The claims become a delta, and that delta must turn the parent's state root into the block's. Nodes
 * are looked up by hash, so the values before are proven too, and a hidden, added or altered change cannot
 * pass.
 */
import type { Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import { type AccountDiff, deltaFromDiffs } from '#ethereum/chain/delta/state-diff.ts'
import { accountRlp, groupByAccount, type HashedChanges } from '#ethereum/chain/trie/state-trie.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { assert } from '#base/lib/assert.ts'
import { equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { type AccountLeaf, accountLeaf } from './account-leaf.ts'
import { type AccountClaim, diffOfClaim, hasDuplicates, lacksCode, type ParentState } from './claims.ts'
import { type LeafChange, MissingNode, PartialTrie } from './partial-trie.ts'
import type { Preimages } from './preimages.ts'
import { KeySet } from './state-keys.ts'

/** The result of proving claims: the delta with the values that it replaces, or the reason why it is not proven. */
export type ClaimsVerdict =
  { readonly kind: 'proven'; readonly delta: Delta; readonly before: ValuesBefore } | UnprovenClaims

export type UnprovenClaims =
  /** The parent's nodes on the way to these keys are missing. */
  | { readonly kind: 'missingPaths'; readonly keys: KeySet; readonly reason: string }
  /**
   * The root differs, perhaps only because nodes are missing. Deleting each of these keys left a branch with
   * one child, which was not supplied and was assumed to be a branch too (`collapsed-nodes.ts`).
   */
  | { readonly kind: 'missingSiblings'; readonly keys: KeySet; readonly reason: string }
  | { readonly kind: 'wrong'; readonly reason: string }

/** The number of leaves that are written to a trie between two yields. */
const LEAVES_PER_STEP = 256
const EMPTY_ROOT = fromHex(EMPTY_TRIE_ROOT)

/**
 * Proves claims against the state roots before and after their block. It yields between accounts, so that the caller
 * can let other work run.
 *
 * @throws Fault chain/rlp or chain/malformed if the parent's root commits to malformed nodes
 */
export function* proveClaims(
  claims: readonly AccountClaim[],
  roots: { readonly before: Uint8Array; readonly after: Uint8Array },
  nodes: Preimages,
): Generator<void, ClaimsVerdict> {
  if (hasDuplicates(claims)) return { kind: 'wrong', reason: 'an account is listed twice' }

  // Compare each claim with the parent's state, and collect the keys whose trie nodes are missing.
  const state = new PartialState(roots.before, nodes)
  const diffs: AccountDiff[] = []
  const missing = new KeySet()
  const addMissing = ({ address, slots }: AccountClaim) => missing.add(toHex(address), slots.keys())

  // If not even the root node has been fetched, skip the lookups, because each would only hash its key and then throw.
  const lacksRoot = nodes.get(roots.before) === undefined && !equalBytes(roots.before, EMPTY_ROOT)
  if (lacksRoot) claims.forEach(addMissing)
  for (const claim of lacksRoot ? [] : claims) {
    try {
      const diff = diffOfClaim(claim, state)
      if (lacksCode(diff))
        return { kind: 'wrong', reason: `the new code of ${toHex(claim.address)} does not match its hash` }
      diffs.push(diff)
    } catch (error) {
      if (!(error instanceof MissingNode)) throw error
      addMissing(claim)
    }
    yield
  }

  const [first] = missing.keys()
  if (first !== undefined)
    return { kind: 'missingPaths', keys: missing, reason: `trie nodes of account ${first} are missing` }

  // Apply the delta, and compare the resulting root with the block's.
  const { delta, before } = deltaFromDiffs(diffs)
  yield
  const root = yield* state.rootAfter(delta)
  if (equalBytes(root, roots.after)) return { kind: 'proven', delta, before }

  const reason = `the changes lead to state root ${toHex(root)}, but the header has ${toHex(roots.after)}`
  const keys = state.withUnknownSibling(diffs)
  return keys.size > 0 ? { kind: 'missingSiblings', keys, reason } : { kind: 'wrong', reason }
}

/** The parent's tries. A read throws MissingNode if a node on its path is unknown. */
class PartialState implements ParentState {
  readonly #nodes: Preimages
  readonly #trie: PartialTrie
  readonly #accounts = new Map<
    string,
    { readonly leaf: AccountLeaf | undefined; readonly storage: PartialTrie }
  >()

  constructor(root: Uint8Array, nodes: Preimages) {
    this.#nodes = nodes
    this.#trie = new PartialTrie(root, nodes)
  }

  account(hash: Hash32): AccountLeaf | undefined {
    return this.#read(hash).leaf
  }

  slot(accountHash: Hash32, hash: Hash32): Uint8Array {
    const rlp = this.#read(accountHash).storage.get(hash)
    return rlp === undefined ? new Uint8Array(0) : rlpBytes(decodeRlp(rlp), 'a slot')
  }

  slotHashes(accountHash: Hash32): Iterable<Hash32> {
    return this.#read(accountHash).storage.keys()
  }

  /** Applies a delta whose keys have all been read, and returns the new state root. */
  *rootAfter(delta: Delta): Generator<void, Uint8Array> {
    const leaves: LeafChange[] = []
    for (const changes of groupByAccount(delta)) {
      leaves.push({ key: changes.key, value: yield* this.#leafAfter(changes) })
      yield
    }
    yield* changeInSteps(this.#trie, leaves)
    return this.#trie.root()
  }

  *#leafAfter({ key, account, slots }: HashedChanges): Generator<void, Uint8Array | undefined> {
    if (account === 'deleted') return undefined
    const { leaf, storage } = this.#read(key)
    yield* changeInSteps(storage, slots)
    if (account !== 'unchanged') return accountRlp(account, storage.root())
    assert(leaf !== undefined, 'account with a changed slot must exist')
    return encodeRlp([leaf.nonce, leaf.balance, storage.root(), leaf.codeHash])
  }

  /** Returns the deleted keys whose sibling `rootAfter` had to assume to be a branch. */
  withUnknownSibling(diffs: readonly AccountDiff[]): KeySet {
    const keys = new KeySet()
    for (const { hash, address, slots } of diffs) {
      const { assumed } = this.#read(hash).storage
      const own = slots.flatMap((slot) =>
        slot.key && assumed.has(wordKey(slot.hash)) ? [toHex(slot.key)] : [],
      )
      if (address && (own.length > 0 || this.#trie.assumed.has(wordKey(hash)))) keys.add(toHex(address), own)
    }
    return keys
  }

  #read(hash: Hash32) {
    const text = wordKey(hash)
    let account = this.#accounts.get(text)
    if (account === undefined) {
      const rlp = this.#trie.get(hash)
      const leaf = rlp && accountLeaf(rlp)
      account = { leaf, storage: new PartialTrie(leaf?.storageRoot ?? EMPTY_ROOT, this.#nodes) }
      this.#accounts.set(text, account)
    }
    return account
  }
}

/**
 * Applies changes to a trie in batches, and yields after each. Like `PartialTrie.change`, it applies
 * deletions last. It hashes after each batch, so that no single step has to hash the whole trie.
 */
function* changeInSteps(trie: PartialTrie, changes: readonly LeafChange[]): Generator<void, void> {
  if (changes.length <= LEAVES_PER_STEP) return trie.change(changes)

  const ordered = [...changes.filter(({ value }) => value), ...changes.filter(({ value }) => !value)]
  for (let from = 0; from < ordered.length; from += LEAVES_PER_STEP) {
    trie.change(ordered.slice(from, from + LEAVES_PER_STEP))
    trie.root()
    yield
  }
}
