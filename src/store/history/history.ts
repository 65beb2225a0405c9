/**
 * Per-block change lists. The `changes` table lists the keys that each block changed, and `history` holds
 * their previous values. Undo reads both, and pruning (pruning.ts) deletes both. Every row of `changes` can
 * be decoded on its own.
 *
 * A list is a sequence of *entries*, each a one-byte tag followed by a key or hash. A delta has its data in
 * *columns*, arrays of fixed-width *cells*, and may include *preimages*: the addresses and slot keys behind
 * its hashes.
 */
import type { DeltaPreimages } from '#ethereum/chain/delta/delta.ts'
import { assertStored } from '#base/lib/assert.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { u32 } from '#store/codec/bytes.ts'
import { PART_BYTES, partKey } from '#store/parts.ts'
import type { ChangedKeys } from '#store/changed-keys.ts'
import { columnOf } from '#store/rows/delta-columns.ts'
import { ACCOUNT_KEY_BYTES, SLOT_KEY_BYTES, Tag } from '#store/rows/rows.ts'

/**
 * The tags of the entries in a `changes` row. Besides the hashes of changed accounts and slots and of cleared
 * accounts, a list has the delta's code hashes and preimages, so that undo can rebuild the whole delta.
 */
export const Entry = { ...Tag, code: 3, address: 4, slotAddress: 5, slotKey: 6, clearedAddress: 7 } as const

/** The length of each kind of entry, including its tag. */
const ENTRY_BYTES: Readonly<Record<number, number>> = {
  [Entry.cleared]: ACCOUNT_KEY_BYTES,
  [Entry.account]: ACCOUNT_KEY_BYTES,
  [Entry.slot]: SLOT_KEY_BYTES,
  [Entry.code]: 33,
  [Entry.address]: 21,
  [Entry.slotAddress]: 21,
  [Entry.slotKey]: 33,
  [Entry.clearedAddress]: 21,
}

/** The initial size of the row buffer of a `ChangesWriter`. */
const FIRST_ROW_BYTES = 256

/** Writes the changes of one block. */
export class ChangesWriter {
  readonly #tx: Pick<WriteTx, 'append'>
  readonly #block: number
  #row = new Uint8Array(FIRST_ROW_BYTES)
  #length = 0
  #part = 0

  constructor(tx: Pick<WriteTx, 'append'>, block: number) {
    this.#tx = tx
    this.#block = block
  }

  /** Appends a tagged entry to the change list. */
  list(entry: Uint8Array): void {
    this.#reserve(entry.length)
    this.#row.set(entry, this.#length)
    this.#length += entry.length
  }

  /** Lists a delta's preimages in the order of its columns. Consecutive slots share one entry for their address. */
  listPreimages({ addresses, slotAddresses, slotKeys, cleared }: DeltaPreimages): void {
    for (let i = 0; i < addresses.length / 20; i++) this.#listCell(Entry.address, addresses, i)
    for (let i = 0; i < slotAddresses.length / 20; i++) {
      if (i === 0 || !repeatsAddress(slotAddresses, 20 * i))
        this.#listCell(Entry.slotAddress, slotAddresses, i)
      this.#listCell(Entry.slotKey, slotKeys, i)
    }
    for (let i = 0; i < cleared.length / 20; i++) this.#listCell(Entry.clearedAddress, cleared, i)
  }

  /** Appends cell `i` of a column as an entry with this tag. */
  #listCell(tag: number, column: Uint8Array, i: number): void {
    const width = (ENTRY_BYTES[tag] as number) - 1
    this.#reserve(1 + width)

    const row = this.#row
    const start = this.#length + 1
    row[start - 1] = tag
    for (let k = 0; k < width; k++) row[start + k] = column[width * i + k] as number
    this.#length = start + width
  }

  /** Ensures that the buffer has space for an entry, and starts a new row if the current one cannot hold it. */
  #reserve(bytes: number): void {
    if (this.#length + bytes > PART_BYTES) this.end()
    if (this.#length + bytes > this.#row.length) this.#widen()
  }

  /** Grows the row buffer to full size. It starts small, because most blocks have few changes. */
  #widen(): void {
    const wider = new Uint8Array(PART_BYTES)
    wider.set(this.#row)
    this.#row = wider
  }

  /** Writes the buffered entries as one row. Call it after the last entry. */
  end(): void {
    if (this.#length === 0) return
    const key = partKey(u32(this.#block), this.#part++)
    this.#tx.append('changes', key, this.#row.subarray(0, this.#length))
    this.#length = 0
  }
}

/** Returns true if the address at offset `at` of a column equals the address before it. */
function repeatsAddress(column: Uint8Array, at: number): boolean {
  for (let k = at; k < at + 20; k++) if (column[k] !== column[k - 20]) return false
  return true
}

/** Returns copies of a block's change entries, in their original order. */
export function readChanges(tx: Pick<ReadTx, 'get'>, block: number): Uint8Array[] {
  const entries: Uint8Array[] = []
  for (let part = 0; ; part++) {
    const row = tx.get('changes', partKey(u32(block), part))?.slice()
    if (row === undefined) return entries
    entries.push(...entriesOf(row))
  }
}

/** Decodes the result of {@link readChanges}. */
export function changedKeys(entries: readonly Uint8Array[]): ChangedKeys {
  const keys = entries.filter(([tag]) => tag === Entry.account || tag === Entry.slot)
  const cleared = entriesWith(Entry.cleared, entries)
  const addresses = entriesWith(Entry.address, entries)
  const slotKeys = entriesWith(Entry.slotKey, entries)

  const lacksPreimages = keys.length > 0 && addresses.length + slotKeys.length === 0
  if (lacksPreimages) return { keys, cleared }

  // Repeat the address for each slot, because consecutive slots share one entry for it.

  const slotAddresses: Uint8Array[] = []
  let address: Uint8Array = new Uint8Array(0)
  for (const entry of entries)
    if (entry[0] === Entry.slotAddress) address = entry.subarray(1)
    else if (entry[0] === Entry.slotKey) slotAddresses.push(address)

  const preimages = {
    addresses: columnOf(addresses, 20),
    slotAddresses: columnOf(slotAddresses, 20),
    slotKeys: columnOf(slotKeys, 32),
    cleared: columnOf(entriesWith(Entry.clearedAddress, entries), 20),
  }
  return { keys, cleared, preimages }
}

/** Returns the entries that have this tag, without it. */
export function entriesWith(tag: number, entries: readonly Uint8Array[]): Uint8Array[] {
  return entries.filter((entry) => entry[0] === tag).map((entry) => entry.subarray(1))
}

/** Splits a `changes` row into views of its entries. */
function entriesOf(row: Uint8Array): Uint8Array[] {
  const entries: Uint8Array[] = []
  for (let at = 0; at < row.length;) {
    const length = ENTRY_BYTES[row[at] as number]
    assertStored(
      length !== undefined && at + length <= row.length,
      'a changes row must contain only complete entries',
    )
    entries.push(row.subarray(at, at + length))
    at += length
  }
  return entries
}
