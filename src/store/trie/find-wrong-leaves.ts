/**
 * Locates the wrong accounts and slots of a store whose trie does not have the header's state root, by comparing
 * that trie with the proofs of a node or another replica. Every proof is checked against the header, so the source
 * need not be trusted.
 */
import type { Header } from '#chain/header/header.ts'
import { type AccountLeaf, accountLeaf } from '#chain/proof/account-leaf.ts'
import { diffTries, type ProvableTrie, readLeaf } from '#chain/proof/trie-diff.ts'
import { decodeRlp } from '#chain/codec/rlp.ts'
import { rlpBytes } from '#chain/codec/rlp-fields.ts'
import { prove } from '#chain/trie/proof.ts'
import { ACCOUNTS, type Owner, storageOwner, type TrieReader } from '#chain/trie/rows.ts'
import { EMPTY_TRIE_ROOT } from '#chain/trie/trie-root.ts'
import { trieRootOf } from '#chain/trie/update.ts'
import { concatBytes, equalBytes, fromHex } from '#lib/bytes.ts'
import { type Entry, NO_SLOT } from '#store/base-state/entries.ts'
import { encodeAccount } from '#store/rows/rows.ts'

const ABSENT = new Uint8Array(0)

/**
 * Fetches the trie nodes on the path to a hashed key in a block's state. A key of 64 bytes selects a path in an
 * account's storage trie.
 */
export type FetchProof = (at: Header, key: Uint8Array) => Promise<readonly Uint8Array[]>

interface Comparison {
  readonly at: Header
  /** Runs `read` on the store's trie after that block. */
  readonly withRows: <T>(read: (rows: TrieReader) => T) => T
  readonly fetchProof: FetchProof
}

/**
 * Yields the right value of each account and slot that the store has wrong. The value is empty if the key must
 * be absent.
 *
 * @param orphan an account that has slots in the store but no leaf, which the account trie does not reveal
 * @throws Fault chain/trie-proof, chain/malformed, chain/rlp, and those of `withRows` and `fetchProof`
 */
export async function* findWrongLeaves(comparison: Comparison, orphan?: Uint8Array): AsyncGenerator<Entry> {
  let unvisited = orphan
  for await (const { key, ours, theirs } of diffTries(
    ourTrie(comparison, ACCOUNTS),
    accountTrie(comparison),
  )) {
    const right = theirs && accountLeaf(theirs)
    const value = rowOf(right)
    if (!equalBytes(value, rowOf(ours && accountLeaf(ours)))) yield { account: key, slot: NO_SLOT, value }
    yield* wrongSlots(comparison, key, right?.storageRoot)
    if (orphan && equalBytes(orphan, key)) unvisited = undefined
  }
  if (unvisited) yield* wrongSlots(comparison, unvisited, undefined)
}

/** Fetches and verifies one account, by the hash of its address. */
export async function fetchAccount(from: Omit<Comparison, 'withRows'>, account: Uint8Array): Promise<Entry> {
  const leaf = await readLeaf(accountTrie(from), account)
  return { account, slot: NO_SLOT, value: rowOf(leaf && accountLeaf(leaf)) }
}

/** Encodes an account from the trie as in the state tables. The result is empty for an absent one. */
export function rowOf(leaf: AccountLeaf | undefined): Uint8Array {
  if (leaf === undefined) return ABSENT
  return encodeAccount(padded(leaf.nonce, 8), padded(leaf.balance, 32), leaf.codeHash)
}

async function* wrongSlots(
  comparison: Comparison,
  account: Uint8Array,
  root: Uint8Array = fromHex(EMPTY_TRIE_ROOT),
): AsyncGenerator<Entry> {
  const proof = (slot: Uint8Array) => comparison.fetchProof(comparison.at, concatBytes(account, slot))
  for await (const { key, theirs } of diffTries(ourTrie(comparison, storageOwner(account)), { root, proof }))
    yield { account, slot: key, value: theirs ? rlpBytes(decodeRlp(theirs), 'a slot') : ABSENT }
}

function accountTrie({ at, fetchProof }: Omit<Comparison, 'withRows'>): ProvableTrie {
  return { root: at.stateRoot, proof: (key) => fetchProof(at, key) }
}

function ourTrie({ withRows }: Comparison, owner: Owner): ProvableTrie {
  return {
    root: withRows((rows) => trieRootOf(rows, owner)),
    proof: (key) => withRows((rows) => prove(rows, owner, key)),
  }
}

function padded(integer: Uint8Array, length: number): Uint8Array {
  const out = new Uint8Array(length)
  out.set(integer, length - integer.length)
  return out
}
