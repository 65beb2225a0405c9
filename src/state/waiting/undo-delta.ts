/**
 * Applies a delta to the state tables and undoes it. Applying stores each previous value in history. Undoing
 * restores the previous values and reads the new values at the same time, so it can return the original
 * delta.
 */
import type { Frame } from '#chain/block/frame.ts'
import type { Delta, ValuesBefore } from '#chain/delta/delta.ts'
import { ACCOUNT_BYTES } from '#chain/state-view.ts'
import { assert } from '#kernel/assert.ts'
import { compareBytes, concatBytes, equalBytes, toHex } from '#kernel/bytes.ts'
import type { ReadTx, WriteTx } from '#ports/storage/key-value.ts'
import { ChangesWriter, Entry, isStateKey, readBefore, readChanges } from '#state/history/history.ts'
import { getParts, partKey, putParts } from '#state/parts.ts'
import { accountRow, fillAddress, fillSlotKey, slotRow } from './delta-columns.ts'
import { decodeAccount, decodeSlot, tableOf, Tag } from './rows.ts'

const ABSENT = new Uint8Array()

/** @param hasHoles the store began without a state, so the frame says what the block replaces */
export function applyDelta(
  tx: WriteTx,
  { block, delta, before }: Pick<Frame, 'block' | 'delta' | 'before'>,
  hasHoles: boolean,
): void {
  assert(!hasHoles || before !== undefined, 'a frame for a store without a first state has the values before')
  assert(!hasHoles || delta.cleared.length === 0, 'no storage is wiped from Cancun on (EIP-6780)')
  const changes = new ChangesWriter(tx, block.header.number)
  for (const { hash, code } of delta.codes) {
    changes.list(concatBytes(Uint8Array.of(Entry.code), hash))
    if (tx.get('code', partKey(hash, 0)) === undefined) putParts(tx, 'code', hash, code)
  }
  const told = hasHoles ? before : undefined
  applyAccounts(tx, delta, { changes, before: told })
  const cleared = clearStorage(tx, delta.cleared, changes)
  applySlots(tx, delta, { changes, before: told }, cleared)
  changes.end()
}

interface Applying {
  readonly changes: ChangesWriter
  /** Present in a store that does not know all values before. An absent key keeps an empty row there. */
  readonly before: ValuesBefore | undefined
}

function applyAccounts(tx: WriteTx, { accounts }: Delta, { changes, before }: Applying): void {
  const tagged = new Uint8Array(21)
  tagged[0] = Tag.account
  const address = tagged.subarray(1)
  for (let i = 0; i < accounts.count; i++) {
    fillAddress(address, accounts, i)
    const known = tx.get('accounts', address)
    changes.changed(tagged, known ?? (before ? accountRow(before, i) : ABSENT))
    const value = accountRow(accounts, i)
    if (value.length === 0 && before === undefined) tx.remove('accounts', address)
    else tx.put('accounts', address, value)
  }
}

/** Moves the whole storage of each address into history. Returns the moved keys as hex. */
function clearStorage(tx: WriteTx, addresses: Uint8Array, changes: ChangesWriter): Set<string> {
  const moved = new Set<string>()
  for (let at = 0; at < addresses.length; at += 20) {
    const address = addresses.subarray(at, at + 20)
    changes.list(concatBytes(Uint8Array.of(Entry.cleared), address))
    for (const { key, value } of storageOf(tx, address)) {
      changes.changed(concatBytes(Uint8Array.of(Tag.slot), key), value)
      tx.remove('storage', key)
      moved.add(toHex(key))
    }
  }
  return moved
}

/** Collects all rows first, because a table must not be written while a cursor reads it. */
function storageOf(
  tx: Pick<ReadTx, 'seek' | 'next'>,
  address: Uint8Array,
): { key: Uint8Array; value: Uint8Array }[] {
  const rows: { key: Uint8Array; value: Uint8Array }[] = []
  let row = tx.seek('storage', address)
  while (row !== undefined && equalBytes(row.key.subarray(0, 20), address)) {
    rows.push({ key: row.key.slice(), value: row.value.slice() })
    row = tx.next('storage')
  }
  return rows
}

function applySlots(tx: WriteTx, { slots }: Delta, { changes, before }: Applying, moved: Set<string>): void {
  const tagged = new Uint8Array(53)
  tagged[0] = Tag.slot
  const key = tagged.subarray(1)
  for (let i = 0; i < slots.count; i++) {
    fillSlotKey(key, slots, i)
    if (moved.size === 0 || !moved.has(toHex(key))) {
      const known = tx.get('storage', key)
      changes.changed(tagged, known ?? (before ? slotRow({ values: before.slotValues }, i) : ABSENT))
    }
    const value = slotRow(slots, i)
    if (value.length === 0 && before === undefined) tx.remove('storage', key)
    else tx.put('storage', key, value)
  }
}

/**
 * Restores the values from before `block`, which must be the head. The caller removes the block's changes and
 * history.
 */
export function undoDelta(
  tx: WriteTx,
  block: number,
  hasHoles: boolean,
): { readonly delta: Delta; readonly before?: ValuesBefore } {
  const entries = readChanges(tx, block)
  const keys = entries.filter(isStateKey).sort(compareBytes)
  const cleared = entries.filter((entry) => entry[0] === Entry.cleared).map((entry) => entry.subarray(1))
  const codes = entries
    .filter((entry) => entry[0] === Entry.code)
    .map((entry) => readCode(tx, entry.subarray(1)))
  const restored = keys.map((tagged) => restore(tx, { tagged, block, hasHoles }))
  const after = restored.map(({ tagged, after: value }) => ({ tagged, value }))
  const wiped = new Set(cleared.map((address) => toHex(address)))
  const delta = {
    accounts: accountColumns(after.filter(({ tagged }) => tagged[0] === Tag.account)),
    // For a cleared account, the delta lists only the slots that are not zero after the block.
    slots: slotColumns(
      after.filter(
        ({ tagged, value }) =>
          tagged[0] === Tag.slot && (value.length > 0 || !wiped.has(toHex(tagged, 1, 21))),
      ),
    ),
    cleared: concatBytes(...cleared),
    codes,
  }
  return hasHoles ? { delta, before: valuesBefore(restored) } : { delta }
}

interface KeyAfter {
  readonly tagged: Uint8Array
  /** As stored; empty where absent. */
  readonly value: Uint8Array
}

interface Restored {
  readonly tagged: Uint8Array
  /** As stored; empty where absent. */
  readonly before: Uint8Array
  readonly after: Uint8Array
}

/** Restores the previous value and returns copies of both. */
function restore(
  tx: WriteTx,
  {
    tagged,
    block,
    hasHoles,
  }: { readonly tagged: Uint8Array; readonly block: number; readonly hasHoles: boolean },
): Restored {
  const table = tableOf(tagged)
  const key = tagged.subarray(1)
  const after = tx.get(table, key)?.slice() ?? ABSENT
  const before = readBefore(tx, tagged, block)
  if (before.length === 0 && !hasHoles) tx.remove(table, key)
  else tx.put(table, key, before)
  return { tagged, before, after }
}

function valuesBefore(restored: readonly Restored[]): ValuesBefore {
  const rows = restored.map(({ tagged, before: value }) => ({ tagged, value }))
  const { exists, nonces, balances, codeHashes } = accountColumns(
    rows.filter(({ tagged }) => tagged[0] === Tag.account),
  )
  const { values } = slotColumns(rows.filter(({ tagged }) => tagged[0] === Tag.slot))
  return { exists, nonces, balances, codeHashes, slotValues: values }
}

function readCode(tx: WriteTx, hash: Uint8Array): Delta['codes'][number] {
  const code = getParts(tx, 'code', hash)
  assert(code !== undefined, 'code is never removed')
  return { hash, code }
}

function accountColumns(rows: readonly KeyAfter[]): Delta['accounts'] {
  const count = rows.length
  const addresses = concatBytes(...rows.map(({ tagged }) => tagged.subarray(1)))
  const exists = new Uint8Array(count)
  const nonces = new Uint8Array(8 * count)
  const balances = new Uint8Array(32 * count)
  const codeHashes = new Uint8Array(32 * count)
  const account = new Uint8Array(ACCOUNT_BYTES)
  rows.forEach(({ value }, i) => {
    if (value.length === 0) return
    decodeAccount(value, account)
    exists[i] = 1
    nonces.set(account.subarray(0, 8), 8 * i)
    balances.set(account.subarray(8, 40), 32 * i)
    codeHashes.set(account.subarray(40, 72), 32 * i)
  })
  return { count, addresses, exists, nonces, balances, codeHashes }
}

function slotColumns(rows: readonly KeyAfter[]): Delta['slots'] {
  const count = rows.length
  const addresses = concatBytes(...rows.map(({ tagged }) => tagged.subarray(1, 21)))
  const keys = concatBytes(...rows.map(({ tagged }) => tagged.subarray(21)))
  const values = new Uint8Array(32 * count)
  rows.forEach(({ value }, i) => decodeSlot(value, values.subarray(32 * i, 32 * i + 32)))
  return { count, addresses, keys, values }
}
