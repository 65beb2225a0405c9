/**
 * Repairs of the base state. Synced state and snapshot chunks are immutable, so a value that the state trie has
 * shown to be wrong is overridden by a *correction*: a row of the store itself, under the same hashed key. The
 * repair marker records whether the base state can be trusted. Both are dropped when the base is replaced.
 */
import { keccak256 } from '#wasm/keccak.ts'
import { compareBytes, concatBytes, utf8 } from '#lib/bytes.ts'
import type { ReadTx, WriteTx } from '#io/storage/key-value.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'
import type { Status } from '#store/meta.ts'
import { replaceParts } from '#store/parts.ts'
import { END_KEY, type Entry, FIRST_KEY, keyOf, type Range, splitKey } from './entries.ts'

/** With more wrong values than this, the state is copied again. */
export const CORRECTIONS_MAX = 4_096

const MARKER_KEY = utf8('repair')
const PREFIX = utf8('correction')
const VERDICTS = ['trusted', 'wrongBase', 'wrongRows'] as const

export interface RepairMarker {
  /**
   * Unless the verdict is `trusted`, the state does not match its root, and readers skip the base state.
   * `wrongRows` means that a row of the store itself is wrong, which no correction can override.
   */
  readonly verdict: (typeof VERDICTS)[number]
  /** The number of values and codes that were repaired. */
  readonly repairs: number
  /** Synced state with a lower `copyNumber` has been discarded. */
  readonly copyNumberMin: number
}

export type Repair =
  | { readonly kind: 'verdict'; readonly verdict: RepairMarker['verdict'] }
  /** An empty value deletes its key. */
  | { readonly kind: 'values'; readonly entries: readonly Entry[] }
  | { readonly kind: 'code'; readonly code: Uint8Array }
  /** Makes state sync replace the synced state that has this number. */
  | { readonly kind: 'discardCopy'; readonly copyNumber: number }

const UNREPAIRED: RepairMarker = { verdict: 'trusted', repairs: 0, copyNumberMin: 0 }

export function readRepairMarker(tx: Pick<ReadTx, 'get'>): RepairMarker {
  const row = tx.get('meta', MARKER_KEY)
  if (row === undefined) return UNREPAIRED
  const from = new ByteReader(row)
  return { verdict: VERDICTS[from.u8()] ?? 'wrongBase', repairs: from.u32(), copyNumberMin: from.u32() }
}

export function applyRepair(tx: WriteTx, status: Status, repair: Repair): void {
  const marker = readRepairMarker(tx)
  switch (repair.kind) {
    case 'verdict':
      if (repair.verdict !== marker.verdict) status.repairedAt = status.heads.head.number
      return putMarker(tx, { ...marker, verdict: repair.verdict })
    case 'values':
      for (const entry of repair.entries) tx.put('meta', concatBytes(PREFIX, keyOf(entry)), entry.value)
      return putMarker(tx, { ...marker, repairs: marker.repairs + repair.entries.length })
    case 'code':
      replaceParts(tx, 'code', keccak256(repair.code), repair.code)
      return putMarker(tx, { ...marker, repairs: marker.repairs + 1 })
    case 'discardCopy':
      dropRepairs(tx)
      return putMarker(tx, { ...marker, repairs: 0, copyNumberMin: repair.copyNumber + 1 })
  }
}

/** Drops what is known about a base state that is being replaced. Wrong rows of the store itself stay wrong. */
export function dropBaseRepairs(tx: WriteTx): void {
  const { verdict } = readRepairMarker(tx)
  dropRepairs(tx)
  if (verdict === 'wrongRows') putMarker(tx, { ...UNREPAIRED, verdict })
}

/** Removes the marker and all corrections. */
export function dropRepairs(tx: WriteTx): void {
  for (const entry of readCorrections(tx)) tx.remove('meta', concatBytes(PREFIX, keyOf(entry)))
  tx.remove('meta', MARKER_KEY)
}

/** Returns the corrected value of a hashed key, which is empty if the key is absent, or undefined if it has none. */
export function readCorrection(tx: Pick<ReadTx, 'get'>, key: Uint8Array): Uint8Array | undefined {
  return tx.get('meta', concatBytes(PREFIX, key))
}

/** Lists the corrections within a range of keys, in key order. */
export function readCorrections(
  tx: Pick<ReadTx, 'seek' | 'next'>,
  { from, to }: Pick<Range, 'from' | 'to'> = { from: FIRST_KEY, to: END_KEY },
): Entry[] {
  const entries: Entry[] = []
  const end = concatBytes(PREFIX, to)
  let row = tx.seek('meta', concatBytes(PREFIX, from))
  for (; row && compareBytes(row.key, end) < 0; row = tx.next('meta'))
    entries.push({ ...splitKey(row.key.slice(PREFIX.length)), value: row.value.slice() })
  return entries
}

function putMarker(tx: WriteTx, { verdict, repairs, copyNumberMin }: RepairMarker): void {
  const out = new ByteWriter()
  out.u8(VERDICTS.indexOf(verdict))
  out.u32(repairs)
  out.u32(copyNumberMin)
  tx.put('meta', MARKER_KEY, out.done())
}
