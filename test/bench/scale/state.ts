/**
 * The synthetic state of the scale benchmark. As on mainnet, a fifth of the entries are accounts, and a few contracts
 * hold most slots. Every key and value follows from an index, so any slot can be read and checked without a copy.
 *
 * Contracts of the same size have the same storage. Only one storage root for each size is therefore computed,
 * which makes the state several times cheaper to generate. Nothing in a store or a snapshot shares such storage.
 */
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { RootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import { keccak256, transientKeccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, compareBytes, fromHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import { type Entry, HASH_BYTES, NO_SLOT } from '#store/base-state/entries.ts'
import { getU32, putU32 } from '#store/codec/bytes.ts'
import { encodeAccount, encodeSlot } from '#store/rows/rows.ts'
import { encodeAccountLeaf } from '#store/trie/compute-root.ts'
import { slotValue } from '#test/bench/m1/world.ts'

const ACCOUNTS_SHARE = 0.2
/** Shares of all slots. In a larger state the 100 largest contracts are larger, and there are more of the others. */
const CONTRACTS = [
  { share: 0.12, count: 1 },
  { share: 0.2, count: 9 },
  { share: 0.23, count: 90 },
  { share: 0.12, slots: 10_000 },
  { share: 0.11, slots: 1_000 },
  { share: 0.1, slots: 100 },
  { share: 0.09, slots: 10 },
  { share: 0.03, slots: 2 },
] as const
/** Mainnet has roughly 1.7 million distinct codes, of 6.5 KB on average. */
const ENTRIES_PER_CODE = 1_200
const CODE_BYTES_MIN = 1_000
const CODE_BYTES_SPREAD = 11_000
/** Adds one to each slot whose key is a word of the calldata. */
const INCREMENT_SLOTS = fromHex('0x5f5b80358054600101905560200180361160015700')
const VALUES = Array.from({ length: 251 }, (_, i) => slotValue(0, i, 0))

export const NONCE = 1n
const BALANCE = 10n ** 17n

/** Consecutive accounts that have the same number of slots. */
interface Group {
  readonly first: number
  readonly count: number
  readonly slots: number
}

export interface Shape {
  /** Accounts and slots. */
  readonly entries: number
  /** All accounts. The contracts have the lowest indices. */
  readonly accounts: number
  readonly contracts: number
  readonly codes: number
  readonly groups: readonly Group[]
}

/** Lays out a state of about `entries` accounts and slots. */
export function shapeOf(entries: number): Shape {
  const accounts = Math.round(ACCOUNTS_SHARE * entries)
  let contracts = 0
  const groups = CONTRACTS.map((kind): Group => {
    const all = kind.share * (entries - accounts)
    const count = 'count' in kind ? kind.count : Math.round(all / kind.slots)
    contracts += count
    return { first: contracts - count, count, slots: 'slots' in kind ? kind.slots : Math.round(all / count) }
  })
  const codes = Math.ceil(entries / ENTRIES_PER_CODE)
  return { entries: accounts + slotsIn(groups), accounts, contracts, codes, groups }
}

export const addressOf = (account: number): Uint8Array => withIndex(new Uint8Array(20).fill(0xac), account)
export const keyOfSlot = (slot: number): Uint8Array => withIndex(new Uint8Array(32), slot)
/** Returns the 32-byte value that this slot has in every contract that has it. */
export const valueOfSlot = (slot: number): Uint8Array => VALUES[slot % VALUES.length] as Uint8Array

/** Draws a contract, with a probability in proportion to its number of slots. */
export function drawContract({ groups }: Shape, prng: Prng): { account: number; slots: number } {
  let at = prng.unit() * slotsIn(groups)
  const { first, count, slots } = groups.find((group) => (at -= group.count * group.slots) < 0) as Group
  return { account: first + prng.between(0, count - 1), slots }
}

/** Returns the code with this index. Its instructions are followed by padding. */
export function codeOf(index: number): Uint8Array {
  const code = new Uint8Array(CODE_BYTES_MIN + ((index * 7_919) % CODE_BYTES_SPREAD)).fill(0xfe)
  code.set(INCREMENT_SLOTS)
  return withIndex(code, index)
}

/** Passes all entries to `visit` in key order, and returns the state root. */
export function generateState(shape: Shape, visit: (entry: Entry) => void): Uint8Array {
  const rowOf = (codeHash: Uint8Array) => encodeAccount(bigintTo(NONCE, 8), bigintTo(BALANCE, 32), codeHash)
  const contractRows = Array.from({ length: shape.codes }, (_, i) => rowOf(keccak256(codeOf(i))))
  const storages = shape.groups.map((group) => ({ ...group, ...storageOf(group.slots) }))
  const plainRow = rowOf(fromHex(EMPTY_CODE_HASH))
  const trie = new RootBuilder()
  const plainLeaf = encodeAccountLeaf(plainRow, trie.root())
  for (const { index, hash: account } of inHashOrder(shape.accounts, addressOf(0))) {
    const storage =
      index < shape.contracts ? storages.find(({ first, count }) => index < first + count) : undefined
    const value = storage ? (contractRows[index % shape.codes] as Uint8Array) : plainRow
    trie.leaf(account, storage ? encodeAccountLeaf(value, storage.root) : plainLeaf)
    visit({ account, slot: NO_SLOT, value })
    storage?.values.forEach((word, i) =>
      visit({ account, slot: storage.hashes.subarray(i * HASH_BYTES, (i + 1) * HASH_BYTES), value: word }),
    )
  }
  return trie.root()
}

/** Returns the root of a storage with this many slots, and its hashed keys and stored values in key order. */
function storageOf(slots: number) {
  const stored = VALUES.map((value) => encodeSlot(value))
  const leaves = stored.map((value) => encodeRlp(value))
  const trie = new RootBuilder()
  const hashes = new Uint8Array(slots * HASH_BYTES)
  const values = [] as Uint8Array[]
  for (const { index, hash } of inHashOrder(slots, keyOfSlot(0))) {
    trie.leaf(hash, leaves[index % VALUES.length] as Uint8Array)
    hashes.set(hash, values.length * HASH_BYTES)
    values.push(stored[index % VALUES.length] as Uint8Array)
  }
  return { root: trie.root(), hashes, values }
}

/**
 * Yields the indices below `count`, ordered by the hash of `key` with the index as its last bytes. It sorts only the
 * first four bytes of each hash, and hashes again to break ties, so it needs eight bytes for each index.
 */
function* inHashOrder(count: number, key: Uint8Array): Generator<{ index: number; hash: Uint8Array }> {
  const order = new BigUint64Array(count)
  const halves = new Uint32Array(order.buffer) // little-endian: the index, then the start of its hash
  for (let i = 0; i < count; i++) {
    halves[2 * i] = i
    halves[2 * i + 1] = getU32(transientKeccak256(withIndex(key, i)), 0)
  }
  order.sort()
  for (let at = 0; at < count;) {
    const ties = []
    for (const start = halves[2 * at + 1]; halves[2 * at + 1] === start; at++) {
      const index = halves[2 * at] as number
      ties.push({ index, hash: keccak256(withIndex(key, index)) })
    }
    yield* ties.length === 1 ? ties : ties.sort((a, b) => compareBytes(a.hash, b.hash))
  }
}

function withIndex(bytes: Uint8Array, index: number): Uint8Array {
  putU32(bytes, bytes.length - 4, index)
  return bytes
}

function slotsIn(groups: readonly Group[]): number {
  return groups.reduce((sum, { count, slots }) => sum + count * slots, 0)
}
