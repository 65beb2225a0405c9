/**
 * Builds canonical deltas from unordered changes, validates untrusted deltas, and reads single entries from a
 * delta.
 *
 * A delta has a *row* for each changed account or slot, and stores each field as a *column*: one byte array
 * with that field of all rows. A canonical delta has each key once, sorted by its keccak-256 hash. The
 * *plain* keys, which are the unhashed addresses and slot keys, are optional, and are called the delta's
 * *preimages*.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert } from '#base/lib/assert.ts'
import {
  bigintFrom,
  bigintTo,
  compareBytes,
  copyOf,
  equalBytes,
  shortLived,
  sortedBy,
} from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { ACCOUNT_BYTES, Lookup } from '#ethereum/chain/state-view.ts'
import { codeHashProblem, deletionProblem, deltaProblem } from './delta-check.ts'
import type {
  AccountChange,
  AccountColumns,
  AccountFields,
  Code,
  Delta,
  DeltaPreimages,
  SlotChange,
  StateChanges,
} from './delta.ts'

/** State changes under their hashed keys, in any order. A row also has its plain key, if that is known. */
export interface HashedStateChanges {
  readonly accounts: readonly HashedAccount[]
  readonly slots: readonly HashedSlot[]
  /** The accounts whose whole storage is removed. */
  readonly cleared: readonly AccountKey[]
  readonly codes: readonly Code[]
}

interface AccountKey {
  readonly hash: Hash32
  readonly address?: Address | undefined
}

interface HashedAccount extends AccountKey {
  readonly after: AccountFields | undefined
}

export interface HashedSlot {
  readonly accountHash: Hash32
  readonly hash: Hash32
  readonly address?: Address | undefined
  readonly key?: Hash32 | undefined
  /** Big-endian, with or without leading zeros. */
  readonly value: Uint8Array
}

const NO_BYTES = new Uint8Array(0)

/** Builds a canonical delta with preimages from changes under plain keys. See {@link makeHashedDelta}. */
export function makeDelta(changes: StateChanges): Delta {
  return makeHashedDelta(hashKeys(changes))
}

/** Hashes the keys of state changes. */
export function hashKeys({ accounts, slots, cleared, codes }: StateChanges): HashedStateChanges {
  // Reuse the hash of the previous slot's address, because the slots of an account usually follow each other.
  let owner: Address | undefined
  let accountHash: Hash32 = NO_BYTES

  return {
    accounts: accounts.map(({ address, after }) => ({ hash: keccak256(address), address, after })),
    slots: slots.map(({ address, key, value }) => {
      if (owner === undefined || !equalBytes(owner, address)) {
        owner = address
        accountHash = keccak256(address)
      }
      return { accountHash, hash: keccak256(key), address, key, value }
    }),
    cleared: cleared.map((address) => ({ hash: keccak256(address), address })),
    codes,
  }
}

/**
 * Builds a canonical delta, which has preimages if every row has its plain key. Keys must be distinct, but the same
 * code may be listed once for each account.
 */
export function makeHashedDelta(changes: HashedStateChanges): Delta {
  const accounts = sortedBy(changes.accounts, byHash)
  const slots = sortedBy(changes.slots, bySlot)
  const cleared = sortedBy(changes.cleared, byHash)
  const codes = sortedBy(changes.codes, byHash)
  const hasPreimages =
    accounts.every(hasAddress) &&
    cleared.every(hasAddress) &&
    slots.every((slot) => hasAddress(slot) && slot.key !== undefined)

  const delta: Delta = {
    accounts: {
      count: accounts.length,
      hashes: column(accounts, 32, ({ hash }) => hash),
      ...accountFieldColumns(accounts.map(({ after }) => after)),
    },
    slots: {
      count: slots.length,
      accountHashes: column(slots, 32, ({ accountHash }) => accountHash),
      hashes: column(slots, 32, ({ hash }) => hash),
      values: column(slots, 32, ({ value }) => value),
    },
    cleared: column(cleared, 32, ({ hash }) => hash),
    codes: codes.filter((code, i) => i === 0 || byHash(code, codes[i - 1] as Code) !== 0),
    ...(hasPreimages && {
      preimages: {
        addresses: column(accounts, 20, ({ address }) => address),
        slotAddresses: column(slots, 20, ({ address }) => address),
        slotKeys: column(slots, 32, ({ key }) => key),
        cleared: column(cleared, 20, ({ address }) => address),
      },
    }),
  }

  const problem = deltaProblem(delta)
  assert(problem === undefined, `delta must be built from distinct, complete changes: ${problem}`)
  return delta
}

/** Compares two accounts or codes in a delta's order. */
export function byHash(a: { readonly hash: Hash32 }, b: { readonly hash: Hash32 }): number {
  return compareBytes(a.hash, b.hash)
}

function bySlot(a: HashedSlot, b: HashedSlot): number {
  return (a.accountHash === b.accountHash ? 0 : compareBytes(a.accountHash, b.accountHash)) || byHash(a, b)
}

function hasAddress({ address }: { readonly address?: Address | undefined }): boolean {
  return address !== undefined
}

/**
 * Validates a delta from an untrusted source.
 *
 * @throws Fault chain/delta if the delta is not canonical or a code does not match its hash
 */
export function checkDelta(delta: Delta): void {
  const problem = deltaProblem(delta) ?? deletionProblem(delta) ?? codeHashProblem(delta)
  if (problem !== undefined) throw new Fault('chain/delta', `delta is not canonical: ${problem}`)
}

/** Returns the plain keys of a delta that must have them, such as one that was built by {@link makeDelta}. */
export function preimagesOf({ preimages }: Delta): DeltaPreimages {
  assert(preimages !== undefined, 'delta must have preimages')
  return preimages
}

/** Returns a copy of the account change at index `i` of a delta with preimages. */
export function accountAt(delta: Delta, i: number): AccountChange {
  const { accounts } = delta
  const address = row(preimagesOf(delta).addresses, i, 20)
  if (accounts.exists[i] !== 1) return { address, after: undefined }

  return {
    address,
    after: {
      nonce: bigintFrom(row(accounts.nonces, i, 8)),
      balance: bigintFrom(row(accounts.balances, i, 32)),
      codeHash: row(accounts.codeHashes, i, 32),
    },
  }
}

/** Returns a copy of the slot change at index `i` of a delta with preimages. */
export function slotAt(delta: Delta, i: number): SlotChange {
  const { slotAddresses, slotKeys } = preimagesOf(delta)
  return {
    address: row(slotAddresses, i, 20),
    key: row(slotKeys, i, 32),
    value: row(delta.slots.values, i, 32),
  }
}

/**
 * Writes the account at index `i` to `out`: 8 bytes of nonce, 32 of balance and 32 of code hash, as
 * `StateView.account` does.
 */
export function readAccount(columns: AccountColumns, i: number, out: Uint8Array): Lookup {
  const { exists, nonces, balances, codeHashes } = columns
  if (exists[i] !== 1) return Lookup.absent

  // Copy in loops, because creating a view costs more than copying these few bytes.
  for (let k = 0; k < 8; k++) out[k] = nonces[8 * i + k] as number
  for (let k = 0; k < 32; k++) {
    out[8 + k] = balances[32 * i + k] as number
    out[40 + k] = codeHashes[32 * i + k] as number
  }
  return Lookup.found
}

/** Encodes an account in the layout of `StateView.account`. */
export function accountRecord({ nonce, balance, codeHash }: AccountFields): Uint8Array {
  const record = shortLived(ACCOUNT_BYTES)
  putEndingAt(record, 8, nonce, 8)
  putEndingAt(record, 40, balance, 32)
  putEndingAt(record, ACCOUNT_BYTES, codeHash, 32)
  return record
}

/** Builds the columns of accounts, with zeros for those that do not exist. */
export function accountFieldColumns(
  accounts: readonly (AccountFields | undefined)[],
): Omit<AccountColumns, 'count' | 'hashes'> {
  return {
    exists: Uint8Array.from(accounts, (account) => (account === undefined ? 0 : 1)),
    nonces: column(accounts, 8, (account) => account?.nonce),
    balances: column(accounts, 32, (account) => account?.balance),
    codeHashes: column(accounts, 32, (account) => account?.codeHash),
  }
}

/** Builds a column from one field of each row. Shorter values get leading zeros, and undefined is zero. */
export function column<Row>(
  rows: readonly Row[],
  width: number,
  field: (row: Row) => bigint | Uint8Array | undefined,
): Uint8Array {
  if (rows.length === 0) return NO_BYTES
  const out = new Uint8Array(rows.length * width)
  for (let i = 0; i < rows.length; i++)
    putEndingAt(out, (i + 1) * width, field(rows[i] as Row) ?? NO_BYTES, width)
  return out
}

/** Writes a value right-aligned into the `width` bytes that end at offset `end`. */
function putEndingAt(into: Uint8Array, end: number, value: bigint | Uint8Array, width: number): void {
  const bytes = typeof value === 'bigint' ? bigintTo(value, width) : value
  assert(bytes.length <= width, 'value must fit the width of its column')
  into.set(bytes, end - bytes.length)
}

/** Returns a copy of entry `i` of a column. */
export function row(bytes: Uint8Array, i: number, width: number): Uint8Array {
  return copyOf(bytes, i * width, width)
}
