/**
 * Per-block change lists. The `changes` table lists the keys that each block changed, and `history` holds
 * their previous values. Undo reads both, and pruning (pruning.ts) deletes both. Every row of `changes` can
 * be decoded on its own.
 */
import { assert } from '#lib/assert.ts'
import type { ReadTx, WriteTx } from '#io/storage/key-value.ts'
import { u32 } from '#store/codec/bytes.ts'
import { PART_BYTES, partKey } from '#store/parts.ts'
import type { ChangedKeys } from '#store/snapshot.ts'
import { ACCOUNT_KEY_BYTES, SLOT_KEY_BYTES, Tag } from '#store/rows/rows.ts'

/**
 * Entry tags of a `changes` row. An entry is a tagged state key, or another part of the delta that undo
 * returns.
 */
export const Entry = { ...Tag, cleared: 3, code: 4 } as const

const ENTRY_BYTES: Readonly<Record<number, number>> = {
  [Entry.account]: ACCOUNT_KEY_BYTES,
  [Entry.slot]: SLOT_KEY_BYTES,
  [Entry.cleared]: 21,
  [Entry.code]: 33,
}

const FIRST_ROW_BYTES = 256

/** Writes the changes of one block. */
export class ChangesWriter {
  readonly #tx: WriteTx
  readonly #block: number
  #row = new Uint8Array(FIRST_ROW_BYTES)
  #length = 0
  #part = 0

  constructor(tx: WriteTx, block: number) {
    this.#tx = tx
    this.#block = block
  }

  list(entry: Uint8Array): void {
    if (this.#length + entry.length > PART_BYTES) this.end()
    if (this.#length + entry.length > this.#row.length) this.#widen()
    this.#row.set(entry, this.#length)
    this.#length += entry.length
  }

  /** Grows the row buffer to full size. It starts small, because most blocks have few changes. */
  #widen(): void {
    const wider = new Uint8Array(PART_BYTES)
    wider.set(this.#row)
    this.#row = wider
  }

  end(): void {
    if (this.#length === 0) return
    const key = partKey(u32(this.#block), this.#part++)
    this.#tx.append('changes', key, this.#row.subarray(0, this.#length))
    this.#length = 0
  }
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

export function changedKeys(tx: Pick<ReadTx, 'get'>, block: number): ChangedKeys {
  const entries = readChanges(tx, block)
  return {
    accounts: entries.filter(([tag]) => tag === Entry.account).map((entry) => entry.subarray(1)),
    slots: entries
      .filter(([tag]) => tag === Entry.slot)
      .map((entry) => ({ address: entry.subarray(1, 21), key: entry.subarray(21) })),
  }
}

export function isStateKey(entry: Uint8Array): boolean {
  return entry[0] === Entry.account || entry[0] === Entry.slot
}

function entriesOf(row: Uint8Array): Uint8Array[] {
  const entries: Uint8Array[] = []
  for (let at = 0; at < row.length; ) {
    const length = ENTRY_BYTES[row[at] as number]
    assert(
      length !== undefined && at + length <= row.length,
      'a changes row must contain only complete entries',
    )
    entries.push(row.subarray(at, at + length))
    at += length
  }
  return entries
}
