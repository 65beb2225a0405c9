/**
 * Applies a block's delta to the tries of a state: first to the storage tries of the changed accounts, then
 * to the accounts' trie.
 */
import { keccak256 } from '#core/keccak.ts'
import type { Address } from '#chain/block/block-ref.ts'
import type { Delta } from '#chain/delta/delta.ts'
import { shortLivedRlp } from '#chain/codec/rlp.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#chain/state-view.ts'
import { assert } from '#kernel/assert.ts'
import { compareBytes, fromHex, shortLived, shortLivedCopy, toHex, trimZeros } from '#kernel/bytes.ts'
import {
  ACCOUNTS,
  isKeyOf,
  type Owner,
  ownerOf,
  pathOf,
  storageOwner,
  type TrieReader,
  type TrieRows,
} from './rows.ts'
import { BranchRows, type LeafChange, removeTrie, trieRootOf, type Tries, updateTrie } from './update.ts'

/**
 * Updates the tries to the state after the delta and returns the new state root (32 bytes).
 * @param after the state after the delta, from which the values of leaves that move without changing are read
 * @param branches buffers, which a caller with many small deltas may reuse
 */
export function updateStateTrie(
  rows: TrieRows,
  delta: Delta,
  after: Pick<StateView, 'account' | 'slot'>,
  branches = new BranchRows(),
): Uint8Array {
  const tries = { rows, branches }
  const roots = updateStorage(tries, delta, after)
  const storageRoot = (address: Address): Uint8Array =>
    roots.get(toHex(address)) ?? trieRootOf(rows, storageOwner(address))
  const valueOf = (address: Address): Uint8Array => {
    const value = accountLeaf(after, address, storageRoot)
    assert(value !== undefined, 'a leaf of the accounts has its account')
    return value
  }
  const changes: LeafChange[] = []
  const listed = new Set<string>()
  for (let i = 0; i < delta.accounts.count; i++) {
    const address = delta.accounts.addresses.slice(20 * i, 20 * i + 20)
    const exists = delta.accounts.exists[i] === 1
    listed.add(toHex(address))
    if (!exists) removeTrie(rows, storageOwner(address))
    const value = exists ? encodeAccountLeaf(delta.accounts, i, storageRoot(address)) : undefined
    changes.push({ key: keccak256(address), plain: address, value })
  }
  for (const text of roots.keys()) {
    if (listed.has(text)) continue
    const address = fromHex(text)
    changes.push({ key: keccak256(address), plain: address, value: accountLeaf(after, address, storageRoot) })
  }
  return updateTrie(ACCOUNTS, { changes: sorted(changes), valueOf }, tries)
}

/**
 * The leaf value of an account: RLP of nonce, balance, storage root and code hash. Undefined where the
 * account does not exist.
 */
export function accountLeaf(
  state: Pick<StateView, 'account'>,
  address: Address,
  storageRoot: (address: Address) => Uint8Array,
): Uint8Array | undefined {
  const record = shortLived(ACCOUNT_BYTES)
  if (state.account(address, record) !== Lookup.found) return undefined
  return shortLivedRlp([
    trimZeros(record, 0, 8),
    trimZeros(record, 8, 40),
    storageRoot(address),
    record.subarray(40, 72),
  ])
}

/** The leaf value of the slot whose 32 bytes begin at `at`; undefined where the slot is zero. */
export function slotLeaf(bytes: Uint8Array, at = 0): Uint8Array | undefined {
  const trimmed = trimZeros(bytes, at, at + 32)
  return trimmed.length === 0 ? undefined : shortLivedRlp(trimmed)
}

function encodeAccountLeaf(accounts: Delta['accounts'], i: number, storageRoot: Uint8Array): Uint8Array {
  return shortLivedRlp([
    trimZeros(accounts.nonces, 8 * i, 8 * i + 8),
    trimZeros(accounts.balances, 32 * i, 32 * i + 32),
    storageRoot,
    accounts.codeHashes.slice(32 * i, 32 * i + 32),
  ])
}

/** The new storage roots, by address, of all accounts whose storage may have changed. */
function updateStorage(
  { rows, branches }: Tries,
  delta: Delta,
  after: Pick<StateView, 'slot'>,
): Map<string, Uint8Array> {
  const roots = new Map<string, Uint8Array>()
  for (let at = 0; at < delta.cleared.length; at += 20) {
    const address = delta.cleared.slice(at, at + 20)
    removeTrie(rows, storageOwner(address))
    roots.set(toHex(address), trieRootOf(rows, storageOwner(address)))
  }
  const { count, addresses, keys, values } = delta.slots
  const word = new Uint8Array(32)
  for (let from = 0; from < count; ) {
    const address = addresses.slice(20 * from, 20 * from + 20)
    const changes: LeafChange[] = []
    let to = from
    for (; to < count && hasAt(addresses, 20 * to, address); to++) {
      const plain = keys.slice(32 * to, 32 * to + 32)
      changes.push({ key: keccak256(plain), plain, value: slotLeaf(values, 32 * to) })
    }
    const valueOf = (slot: Uint8Array): Uint8Array => {
      after.slot(address, slot, word)
      const value = slotLeaf(word)
      assert(value !== undefined, 'a leaf of a storage has its slot')
      return value
    }
    const owner = storageOwner(address)
    roots.set(toHex(address), updateTrie(owner, { changes: sorted(changes), valueOf }, { rows, branches }))
    from = to
  }
  return roots
}

function hasAt(bytes: Uint8Array, at: number, part: Uint8Array): boolean {
  for (let i = 0; i < part.length; i++) if (bytes[at + i] !== part[i]) return false
  return true
}

function sorted(changes: LeafChange[]): LeafChange[] {
  return changes.sort((a, b) => compareBytes(a.key, b.key))
}

/** By owner. */
export type StagedTries = ReadonlyMap<string, StagedTrie>

/**
 * Changes rows in memory over an unchanged base. Used to compute roots without storing anything.
 * @param earlier changes over the same base, which stay as they are. `tries` does not include them.
 */
export function stagedRows(
  base: TrieReader,
  earlier?: StagedTries,
): Required<Omit<TrieRows, 'changed'>> & { readonly tries: StagedTries } {
  const tries = new Map<string, StagedTrie>()
  /** An update stays in one trie for many rows. */
  let last: StagedTrie | undefined
  const trieOf = (key: Uint8Array): StagedTrie => {
    if (last !== undefined && isKeyOf(last.owner, key)) return last
    const owner = ownerOf(key)
    const text = toHex(owner)
    last = tries.get(text)
    if (last !== undefined) return last
    const before = earlier?.get(text)
    last = { owner, rows: new Map(), earlier: before?.rows, isDropped: before?.isDropped ?? false }
    tries.set(text, last)
    return last
  }
  const set = (key: Uint8Array, row: Uint8Array | undefined): void => {
    const { owner, rows } = trieOf(key)
    rows.set(pathOf(owner, key), row)
  }
  return {
    tries,
    get(key) {
      const trie = trieOf(key)
      const path = pathOf(trie.owner, key)
      if (trie.rows.has(path)) return trie.rows.get(path)
      return trie.isDropped || trie.earlier?.has(path) ? trie.earlier?.get(path) : base.get(key)
    },
    put: (key, row) => set(key, shortLivedCopy(row)),
    remove: (key) => set(key, undefined),
    drop: (owner) =>
      void tries.set(toHex(owner), (last = { owner, rows: new Map(), earlier: undefined, isDropped: true })),
  }
}

interface StagedTrie {
  readonly owner: Owner
  /** By `pathOf`. */
  readonly rows: Map<number | string, Uint8Array | undefined>
  readonly earlier: StagedTrie['rows'] | undefined
  /** The base's rows do not count any more. */
  readonly isDropped: boolean
}

export const NO_ROWS: TrieReader = { get: () => undefined }
