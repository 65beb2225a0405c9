/**
 * Builds canonical deltas from unordered changes, validates untrusted deltas, and reads single entries from a
 * delta's columns.
 */
import { assert } from '#lib/assert.ts'
import { bigintFrom, bigintTo, compareBytes, copyOf, sortedBy } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Address } from '#chain/block/block-ref.ts'
import { Lookup } from '#chain/state-view.ts'
import { codeHashProblem, deltaProblem } from './delta-check.ts'
import type { AccountChange, AccountColumns, Code, Delta, SlotChange, SlotColumns } from './delta.ts'

/** An integer, or its big-endian bytes in the width of its column. */
type Quantity = bigint | Uint8Array

/** An {@link AccountChange} whose numbers may be bytes already. */
export interface AccountPart {
  readonly address: Address
  readonly after:
    | { readonly nonce: Quantity; readonly balance: Quantity; readonly codeHash: Uint8Array }
    | undefined
}

export interface DeltaChanges {
  readonly accounts: readonly AccountPart[]
  readonly slots: readonly SlotChange[]
  readonly cleared: readonly Address[]
  readonly codes: readonly Code[]
}

/** Returns a zero-filled array of the given length. */
export type Allocate = (length: number) => Uint8Array

const zeros: Allocate = (length) => new Uint8Array(length)

const NO_BYTES = new Uint8Array(0)
/** Bytes per account and per slot, summed over their columns. */
const ACCOUNT_ROW_BYTES = 20 + 1 + 8 + 32 + 32
const SLOT_ROW_BYTES = 20 + 32 + 32

/** Returns a bump allocator over one array. A view costs less than an array with its own buffer. */
function bumpAllocator({ buffer, byteOffset }: Uint8Array): Allocate {
  let end = byteOffset
  return (length) => (length === 0 ? NO_BYTES : new Uint8Array(buffer, (end += length) - length, length))
}

/**
 * Builds a canonical delta, sorting the changes by unsigned bytes. Keys must be distinct, but the same code
 * may be listed once for each account.
 *
 * @param allocate allocates the single array that backs the account and slot columns
 */
export function makeDelta(changes: DeltaChanges, allocate = zeros): Delta {
  const byAddress = (a: { address: Address }, b: { address: Address }): number =>
    compareBytes(a.address, b.address)
  const codes = sortedBy(changes.codes, (a, b) => compareBytes(a.hash, b.hash))
  const bytes = ACCOUNT_ROW_BYTES * changes.accounts.length + SLOT_ROW_BYTES * changes.slots.length
  const part = bumpAllocator(allocate(bytes))
  const delta: Delta = {
    accounts: accountColumns(sortedBy(changes.accounts, byAddress), part),
    slots: slotColumns(
      sortedBy(changes.slots, (a, b) => byAddress(a, b) || compareBytes(a.key, b.key)),
      part,
    ),
    cleared: column(sortedBy(changes.cleared, compareBytes), 20),
    codes: codes.filter((code, i) => i === 0 || compareBytes(code.hash, (codes[i - 1] as Code).hash) !== 0),
  }
  const problem = deltaProblem(delta)
  assert(problem === undefined, `delta must be built from distinct, complete changes: ${problem}`)
  return delta
}

/**
 * Validates a delta from an untrusted source.
 *
 * @throws Fault chain/delta if the delta is not canonical or a code does not match its hash
 */
export function checkDelta(delta: Delta): void {
  const problem = deltaProblem(delta) ?? codeHashProblem(delta)
  if (problem !== undefined) throw new Fault('chain/delta', `delta is not canonical: ${problem}`)
}

/** Returns a copy of the account change at index `i` of a delta. */
export function accountAt({ accounts }: Delta, i: number): AccountChange & { readonly address: Address } {
  const address = row(accounts.addresses, i, 20)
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

/** Writes the account at index `i` to `out`, in the layout of `StateView.account`. */
export function readAccount(columns: AccountColumns, i: number, out: Uint8Array): Lookup {
  const { exists, nonces, balances, codeHashes } = columns
  if (exists[i] !== 1) return Lookup.absent
  // Loops, because a view costs more than copying these few bytes.
  for (let k = 0; k < 8; k++) out[k] = nonces[8 * i + k] as number
  for (let k = 0; k < 32; k++) {
    out[8 + k] = balances[32 * i + k] as number
    out[40 + k] = codeHashes[32 * i + k] as number
  }
  return Lookup.found
}

/** Returns a copy of the slot change at index `i` of a delta. */
export function slotAt({ slots }: Delta, i: number): SlotChange {
  return {
    address: row(slots.addresses, i, 20),
    key: row(slots.keys, i, 32),
    value: row(slots.values, i, 32),
  }
}

/** Allocates zero-filled columns for `count` accounts, for the caller to fill in. */
export function zeroAccountColumns(count: number, allocate = zeros): AccountColumns {
  return {
    count,
    addresses: allocate(20 * count),
    exists: allocate(count),
    nonces: allocate(8 * count),
    balances: allocate(32 * count),
    codeHashes: allocate(32 * count),
  }
}

function accountColumns(changes: readonly AccountPart[], allocate: Allocate): AccountColumns {
  const columns = zeroAccountColumns(changes.length, allocate)
  for (let i = 0; i < changes.length; i++) {
    const { address, after } = changes[i] as AccountPart
    put(columns.addresses, i, address, 20)
    if (after === undefined) continue
    columns.exists[i] = 1
    put(columns.nonces, i, bytesOf(after.nonce, 8), 8)
    put(columns.balances, i, bytesOf(after.balance, 32), 32)
    put(columns.codeHashes, i, after.codeHash, 32)
  }
  return columns
}

function bytesOf(quantity: Quantity, width: number): Uint8Array {
  return typeof quantity === 'bigint' ? bigintTo(quantity, width) : quantity
}

function slotColumns(changes: readonly SlotChange[], allocate: Allocate): SlotColumns {
  const count = changes.length
  const columns = {
    count,
    addresses: allocate(20 * count),
    keys: allocate(32 * count),
    values: allocate(32 * count),
  }
  for (let i = 0; i < count; i++) {
    const { address, key, value } = changes[i] as SlotChange
    put(columns.addresses, i, address, 20)
    put(columns.keys, i, key, 32)
    put(columns.values, i, value, 32)
  }
  return columns
}

function column(rows: readonly Uint8Array[], width: number): Uint8Array {
  if (rows.length === 0) return NO_BYTES
  const out = new Uint8Array(rows.length * width)
  rows.forEach((bytes, i) => put(out, i, bytes, width))
  return out
}

function put(into: Uint8Array, i: number, bytes: Uint8Array, width: number): void {
  assert(bytes.length === width, 'row length must equal the column width')
  into.set(bytes, i * width)
}

/** Returns a copy of entry `i` of a column. */
export function row(bytes: Uint8Array, i: number, width: number): Uint8Array {
  return copyOf(bytes, i * width, width)
}
