/**
 * The copy of the whole state under a store that began without one. It grows in key order, so packs are only
 * appended, each range in one transaction with the mark. Within the covered keys an entry that is not there is absent.
 *
 * Packs are stored by number, behind an index (pack-index.ts) of about a 250th of their size. Where it is in
 * memory, a read takes one page from the disk. A search among the packs themselves would often take the neighbour too.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { assert } from '#lib/assert.ts'
import { compareBytes, equalBytes } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { KeyValue, ReadTx, WriteTx } from '#io/storage/key-value.ts'
import { ByteWriter, u32 } from '#store/codec/bytes.ts'
import { insertParts, partKey } from '#store/parts.ts'
import { type CopyMark, MARK_KEY, putMark, readMark } from './copy-mark.ts'
import { emptyTables } from './empty-tables.ts'
import {
  compareEntries,
  END_KEY,
  type Entry,
  FIRST_KEY,
  isKey,
  keyOf,
  type Range,
  splitKey,
} from './entries.ts'
import { indexPacks, type PackKeys, packNumber } from './pack-index.ts'
import { findInPack, pack, unpack } from './packs.ts'

const PACKS = 'storage'
const ABSENT = new Uint8Array(0)

/** Drops all rows, and begins a copy for a store that began at this block. */
export function beginCopy(kv: KeyValue, since: BlockRef): CopyMark {
  // Remove the mark first. Otherwise the emptied tables would report every key as absent.
  kv.write((tx) => tx.remove('meta', MARK_KEY))
  emptyTables(kv)
  const mark = { since, readAt: since, next: FIRST_KEY, packs: 0, secondsLeft: 0, joinFrom: 0 }
  kv.write((tx) => putMark(tx, mark))
  return mark
}

/** Appends the next range. Its codes must be there, and `readAt` must be on one chain with the mark's. */
export function addRange(
  kv: KeyValue,
  { from, to, entries }: Range,
  { readAt, secondsLeft }: Pick<CopyMark, 'readAt' | 'secondsLeft'>,
): void {
  kv.write((tx) => {
    const mark = readMark(tx)
    assert(mark !== undefined && equalBytes(mark.next, from), 'a range begins where the copy ends')
    assert(compareBytes(from, to) < 0, 'a range ends behind its beginning')
    const added: PackKeys[] = []
    pack(entries, (bytes, first, last) => {
      tx.append(PACKS, u32(mark.packs + added.length), bytes)
      added.push({ first: keyOf(first), last: keyOf(last) })
    })
    indexPacks(tx, mark.packs, added)
    putMark(tx, { ...mark, next: to, packs: mark.packs + added.length, secondsLeft })
    noteRead(tx, readAt)
  })
}

/** Notes that this transaction stores values of a block. */
export function noteRead(tx: WriteTx, readAt: BlockRef): void {
  const mark = readMark(tx)
  assert(mark !== undefined, 'a copy is begun before it gets values')
  if (readAt.number > mark.readAt.number) putMark(tx, { ...mark, readAt })
}

export function addCodes(kv: KeyValue, codes: readonly Uint8Array[]): void {
  kv.write((tx) => {
    for (const code of codes) insertParts(tx, 'code', keccak256(code), code)
  })
}

export function hasCode(tx: Pick<ReadTx, 'get'>, hash: Uint8Array): boolean {
  return tx.get('code', partKey(hash, 0)) !== undefined
}

/** Valid until the next read. Empty where the key is absent, and undefined where the copy does not cover it. */
export function copiedValue(tx: ReadTx, { next }: CopyMark, key: Uint8Array): Uint8Array | undefined {
  if (compareBytes(key, next) >= 0) return undefined
  const number = packNumber(tx, key)
  return number === undefined ? ABSENT : findInPack(packAt(tx, number), key)
}

/** About how many slots a contract has, from the number of its packs. A small one has 0. The copy must cover it. */
export function copiedSlotCount(tx: ReadTx, { packs }: CopyMark, account: Uint8Array): number {
  const first = packNumber(tx, account) ?? packs
  const last = packNumber(tx, keyOf({ account, slot: END_KEY })) ?? packs
  return last - first < 2 ? 0 : (last - first) * unpack(packAt(tx, first + 1)).length
}

/** Packs in a row, with all entries up to the key `to`. */
export interface Packed {
  readonly packs: Uint8Array
  readonly to: Uint8Array
}

/** At most `packsMax` packs, from the one with the key `from` on. The copy must cover that key. */
export function copiedPacks(
  tx: ReadTx,
  mark: CopyMark,
  { from, packsMax }: { readonly from: Uint8Array; readonly packsMax: number },
): Packed {
  const first = packNumber(tx, from) ?? mark.packs
  const end = Math.min(mark.packs, first + packsMax)
  const out = new ByteWriter()
  for (let number = first; number < end; number++) out.raw(packAt(tx, number))
  return {
    packs: out.done(),
    to: end === mark.packs ? mark.next : keyOf(unpack(packAt(tx, end))[0] as Entry),
  }
}

/** The range that packs cover from a key on. @throws Fault copy/malformed */
export function rangeIn({ packs, to }: Packed, from: Uint8Array): Range {
  const [first, end] = [splitKey(from), splitKey(to)]
  const entries = unpack(packs).filter((entry) => compareEntries(entry, first) >= 0)
  const ascends = entries.every((entry, i) => compareEntries(entry, entries[i + 1] ?? end) < 0)
  if (!ascends || compareBytes(from, to) >= 0 || !isKey(to))
    throw new Fault('copy/malformed', 'the keys of a range of the copied state do not ascend')
  return { from, to, entries }
}

function packAt(tx: ReadTx, number: number): Uint8Array {
  const bytes = tx.get(PACKS, u32(number))
  assert(bytes !== undefined, 'a copy has every pack that its index names')
  return bytes
}
