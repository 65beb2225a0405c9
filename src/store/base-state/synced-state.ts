/**
 * The synced state: the copy of the full state that state sync downloads for a store that started without
 * one. Its entries (accounts and slots) are stored in *packs*, rows of many consecutive entries (packs.ts).
 * The copy grows in key order, so packs are only appended. Each range is written in one transaction with the
 * *sync marker*, the row that records which keys are covered. A covered key without an entry does not exist.
 *
 * Packs are stored by number, behind an index (pack-index.ts) of about 1/250 of their size. If the index is
 * in memory, a read costs one disk page. Searching the packs themselves would often load a neighbouring page
 * too.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { compareBytes, equalBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type KeyValue, reading, type ReadTx, type WriteTx } from '#base/io/storage/key-value.ts'
import { ByteWriter, putU32, u32 } from '#store/codec/bytes.ts'
import { insertParts, partKey } from '#store/parts.ts'
import { type StateSyncMarker, SYNC_MARKER_KEY, putSyncMarker, readSyncMarker } from './sync-marker.ts'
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

/** The table of the packs, by number. */
const PACKS = 'storage'
const ABSENT = new Uint8Array(0)
const packKey = new Uint8Array(4)

/**
 * Drops all rows and writes the initial sync marker for a store whose start block is `since`.
 *
 * @param copyNumber counts the downloads of the state, so that a copy which was discarded as wrong is not
 * used again
 */
export function resetSyncedState(kv: KeyValue, since: BlockRef, copyNumber = 0): StateSyncMarker {
  // Remove the marker first. Otherwise the emptied tables would report every key as absent.
  kv.write((tx) => tx.remove('meta', SYNC_MARKER_KEY), 'reserve')
  emptyTables(kv)

  const marker = { since, readAt: since, next: FIRST_KEY, packs: 0, secondsLeft: 0, joinFrom: 0, copyNumber }
  kv.write((tx) => putSyncMarker(tx, marker), 'reserve')
  return marker
}

/**
 * Appends the next range and advances the sync marker. The code of the range's contracts must already be
 * stored, and `readAt` must be on the same chain as the marker's `readAt`.
 */
export function addRange(
  kv: KeyValue,
  { from, to, entries }: Range,
  { readAt, secondsLeft, isVerified = false }: Pick<StateSyncMarker, 'readAt' | 'secondsLeft' | 'isVerified'>,
): void {
  kv.write((tx) => {
    const marker = readSyncMarker(tx)
    assert(
      marker !== undefined && equalBytes(marker.next, from),
      'a range must start where the synced state ends',
    )
    assert(compareBytes(from, to) < 0, 'a range must end after its start')

    const added: PackKeys[] = []
    pack(entries, (bytes, first, last) => {
      tx.append(PACKS, u32(marker.packs + added.length), bytes)
      added.push({ first: keyOf(first), last: keyOf(last) })
    })
    indexPacks(tx, marker.packs, added)

    const areEarlierVerified = marker.isVerified === true || equalBytes(from, FIRST_KEY)
    putSyncMarker(tx, {
      ...marker,
      next: to,
      packs: marker.packs + added.length,
      secondsLeft,
      isVerified: isVerified && areEarlierVerified,
    })
    recordReadBlock(tx, readAt)
  })
}

/** Records in the sync marker that this transaction stores values read at block `readAt`. */
export function recordReadBlock(tx: WriteTx, readAt: BlockRef): void {
  const marker = readSyncMarker(tx)
  assert(marker !== undefined, 'the sync marker must exist before values are stored')
  if (readAt.number > marker.readAt.number) putSyncMarker(tx, { ...marker, readAt })
}

/** Stores contract code by its keccak-256 hash, in one transaction. Code that already exists is skipped. */
export function addCodes(kv: KeyValue, codes: readonly Uint8Array[]): void {
  kv.write((tx) => {
    for (const code of codes) insertParts(tx, 'code', keccak256(code), code)
  })
}

/** Reports whether the code with this hash is stored. */
export function hasCode(tx: Pick<ReadTx, 'get'>, hash: Uint8Array): boolean {
  return tx.get('code', partKey(hash, 0)) !== undefined
}

/**
 * Reads the value of a hashed key.
 *
 * @returns a view that is valid until the next read; empty if the key is absent; undefined if the synced
 *   state does not cover the key yet
 */
export function readSyncedValue(
  tx: ReadTx,
  { next }: StateSyncMarker,
  key: Uint8Array,
): Uint8Array | undefined {
  if (compareBytes(key, next) >= 0) return undefined
  const number = packNumber(tx, key)
  return number === undefined ? ABSENT : findInPack(packAt(tx, number), key)
}

/**
 * Estimates a contract's number of storage slots from the number of packs it spans. Returns 0 for a small
 * contract. The synced state must cover the account.
 */
export function estimateSlotCount(tx: ReadTx, { packs }: StateSyncMarker, account: Uint8Array): number {
  const first = packNumber(tx, account) ?? packs

  const last = packNumber(tx, keyOf({ account, slot: END_KEY })) ?? packs
  const packCount = last - first
  if (packCount < 2) return 0

  // The second pack holds only slots of this contract, so it shows how many fit into a pack.
  return packCount * unpack(packAt(tx, first + 1)).length
}

/** Consecutive packs that contain all entries up to the key `to`. */
export interface PackedRange {
  readonly packs: Uint8Array
  readonly to: Uint8Array
}

/**
 * Reads at most `packsMax` packs, starting with the one that holds the key `from`. The synced state must
 * cover that key.
 */
export function readPacks(
  tx: ReadTx,
  marker: StateSyncMarker,
  { from, packsMax }: { readonly from: Uint8Array; readonly packsMax: number },
): PackedRange {
  const first = packNumber(tx, from) ?? marker.packs
  const end = Math.min(marker.packs, first + packsMax)
  const out = new ByteWriter()
  for (let number = first; number < end; number++) out.raw(packAt(tx, number))

  const to = end === marker.packs ? marker.next : keyOf(unpack(packAt(tx, end))[0] as Entry)
  return { packs: out.done(), to }
}

/** Reads and decodes the range that `readPacks` would return, in a transaction of its own. */
export function readRange(
  kv: Pick<KeyValue, 'read'>,
  wanted: { readonly from: Uint8Array; readonly packsMax: number },
): Range {
  return reading(kv, (tx) => {
    const marker = readSyncMarker(tx)
    assert(marker !== undefined, 'the sync marker must exist before a range is read')
    return decodeRange(readPacks(tx, marker, wanted), wanted.from)
  })
}

/**
 * Decodes packs into the range of entries that starts at `from`.
 *
 * @throws Fault state-sync/malformed if a pack is malformed or the keys do not ascend
 */
export function decodeRange({ packs, to }: PackedRange, from: Uint8Array): Range {
  const first = splitKey(from)
  const end = splitKey(to)
  const entries = unpack(packs).filter((entry) => compareEntries(entry, first) >= 0)

  const ascends = entries.every((entry, i) => compareEntries(entry, entries[i + 1] ?? end) < 0)
  if (!ascends || compareBytes(from, to) >= 0 || !isKey(to))
    throw new Fault('state-sync/malformed', 'invalid state sync range: keys are not in ascending order')
  return { from, to, entries }
}

function packAt(tx: ReadTx, number: number): Uint8Array {
  putU32(packKey, 0, number)
  const bytes = tx.get(PACKS, packKey)
  assertStored(bytes !== undefined, 'every indexed pack must be stored')
  return bytes
}
